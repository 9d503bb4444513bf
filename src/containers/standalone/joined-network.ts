/** Finds the container whose network another one joins, and reads its name settings. */
import { join } from 'node:path'
import type { JoinedNetwork } from '../../runtime/task-plan.ts'
import { readNameFile } from '../../runtime/task-runs.ts'
import { safeHostname } from '../../store/specs/name-settings.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { AllContainers, containerDirectory, taskContainers } from '../all-containers.ts'
import type { NodeContainer } from '../interfaces.ts'

const HOSTNAME_BYTES_MAX = 64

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

export async function readJoinedNetwork(directory: string): Promise<JoinedNetwork> {
  const hostname = await readNameFile(join(directory, 'hostname'), HOSTNAME_BYTES_MAX)
  return {
    hostname: safeHostname(hostname.trim()),
    hosts: await readNameFile(join(directory, 'hosts')),
    resolverPath: join(directory, 'resolv.conf'),
  }
}
