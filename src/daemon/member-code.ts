/** The code that only a member of a swarm runs. It is about a third of what a daemon loads. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { MEMBERSHIP_FILE } from '../cluster/membership-file.ts'

/** Whether the daemon will resume a membership when it starts. */
export function hasMembership(dataDirectory: string): boolean {
  return existsSync(join(dataDirectory, 'swarm', MEMBERSHIP_FILE))
}

/** Loads the modules ahead of their first use, which would otherwise import them. */
export async function preloadMemberCode(): Promise<void> {
  await import('../mesh/mesh.ts')
  await import('../cluster/member.ts')
  await import('./member-services.ts')
}
