/** Finds the container whose namespaces another one joins. */
import type { Task } from '../../store/tables/tasks.ts'
import { AllContainers, containerDirectory, taskContainers } from '../all-containers.ts'
import type { NodeContainer } from '../interfaces.ts'

/** A container whose namespaces another one joins. */
export type NamespaceOwner = NodeContainer & { readonly directory: string }

/** Returns a lookup that resolves references exactly as the policy's checks do. */
export function ownerFinder(
  dataDirectory: string,
  standalone: () => readonly NodeContainer[],
  tasks: () => readonly Task[] = () => [],
): (reference: string) => NamespaceOwner {
  const all = new AllContainers([taskContainers(tasks), standalone])
  return (reference) => {
    const owner = all.find(reference)
    return { ...owner, directory: containerDirectory(dataDirectory, owner) }
  }
}
