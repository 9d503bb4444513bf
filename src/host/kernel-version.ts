/** What this host's kernel can, by its version. */
import { release } from 'node:os'

/** Whether Linux is of that version or later. */
export function isLinuxFrom(major: number, minor: number): boolean {
  const [own = 0, ownMinor = 0] = release().split('.').map(Number)
  return own > major || (own === major && ownMinor >= minor)
}
