import { readFileSync } from 'node:fs'
import { hasErrno } from '../../base/errors.ts'

/**
 * Reads a file in /proc or a cgroup. The kernel generates these in memory, so a synchronous read
 * does not block and costs a fraction of an asynchronous one. The result is empty if the process or
 * cgroup has gone, or if the daemon may not read the file, as with another user's process.
 */
export function readKernelFile(path: string | undefined): string {
  if (path === undefined) return ''
  try {
    // Node has a fast path for UTF-8, which opens, reads and closes in one call.
    return readFileSync(path, 'utf8')
  } catch (error) {
    if (isUnreadable(error)) return ''
    throw error
  }
}

export function isUnreadable(error: unknown): boolean {
  return hasErrno(error, 'ENOENT', 'ESRCH', 'ENODEV', 'EACCES', 'EPERM')
}

/** Returns the number that follows `key` at the start of a line, as in `memory.stat`. */
export function numberAfter(text: string, key: string): number | undefined {
  const start = text.startsWith(key) ? 0 : text.indexOf(`\n${key}`) + 1 || undefined
  if (start === undefined) return undefined
  return toNumber(text.slice(start + key.length, text.indexOf('\n', start)))
}

/** Returns undefined unless the text starts with a number, as with `max` or a missing file. */
export function toNumber(text: string): number | undefined {
  const value = Number.parseInt(text, 10)
  return Number.isNaN(value) ? undefined : value
}
