/** Reads the name settings that a container inherits with another container's network. */
import { createReadStream } from 'node:fs'
import { text } from 'node:stream/consumers'
import type { JoinedNetwork } from '../../runtime/task-plan.ts'
import { taskPaths } from '../../runtime/task-runs.ts'
import { safeHostname } from '../../store/specs/name-settings.ts'

/** The other container can write to its files, so anything beyond these sizes is left out. */
const FILE_BYTES_MAX = 1024 * 1024
const HOSTNAME_BYTES_MAX = 64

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
