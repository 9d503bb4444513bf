/** Finds the container whose network another one joins, and reads its name settings. */
import { createReadStream } from 'node:fs'
import { text } from 'node:stream/consumers'
import type { JoinedNetwork } from '../../runtime/task-plan.ts'
import { taskPaths } from '../../runtime/task-runs.ts'
import { safeHostname } from '../../store/specs/name-settings.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { AllContainers, containerDirectory, taskContainers } from '../all-containers.ts'
import type { NodeContainer } from '../interfaces.ts'

/** The other container can write to its files, so anything beyond these sizes is left out. */
const FILE_BYTES_MAX = 1024 * 1024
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
  const { hostname, hosts, resolvConf } = taskPaths(directory)
  return {
    hostname: safeHostname((await readStart(hostname, HOSTNAME_BYTES_MAX)).trim()),
    hosts: await readStart(hosts, FILE_BYTES_MAX),
    resolvConf: await readStart(resolvConf, FILE_BYTES_MAX),
  }
}

async function readStart(path: string | undefined, sizeBytes: number): Promise<string> {
  return path === undefined ? '' : await text(createReadStream(path, { end: sizeBytes - 1 }))
}
