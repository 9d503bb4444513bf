/** Reads the name settings of a container whose network another one joins. */
import { join } from 'node:path'
import { safeHostname } from '../store/specs/name-settings.ts'
import type { JoinedNetwork } from './task-plan.ts'
import { readNameFile } from './task-runs.ts'

const HOSTNAME_BYTES_MAX = 64

export async function readJoinedNetwork(directory: string): Promise<JoinedNetwork> {
  const hostname = await readNameFile(join(directory, 'hostname'), HOSTNAME_BYTES_MAX)
  return {
    hostname: safeHostname(hostname.trim()),
    hosts: await readNameFile(join(directory, 'hosts')),
    resolverPath: join(directory, 'resolv.conf'),
  }
}
