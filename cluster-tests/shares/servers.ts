/** Unpacks the NFS and Samba packages into a cache folder. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { toolEnvironment } from '../../src/host/run-command.ts'

const FETCH_TIMEOUT_MS = 120_000

/** The cache folder. */
export const SERVERS_CACHE = join(import.meta.dirname, '../../node_modules/.cache/skein-servers')

/**
 * Returns the reason why the servers are unavailable, or undefined if they are ready. Fetches them
 * if necessary.
 */
export function serversUnavailableReason(): string | undefined {
  try {
    execFileSync('sh', [join(import.meta.dirname, 'fetch.sh'), SERVERS_CACHE], {
      env: { ...toolEnvironment(), HOME: SERVERS_CACHE },
      stdio: ['ignore', 'ignore', 'pipe'],
      timeout: FETCH_TIMEOUT_MS,
    })
    return undefined
  } catch (error) {
    return `NFS tools and Samba could not be fetched: ${error instanceof Error ? error.message : ''}`
  }
}
