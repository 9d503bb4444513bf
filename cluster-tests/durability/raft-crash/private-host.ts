/**
 * Derives an address in 127/8 from the process ID, so that concurrent runs do not compete for
 * ports.
 */
export function privateHost(pid: number = process.pid): string {
  return `127.${100 + ((pid >> 16) & 63)}.${(pid >> 8) & 255}.${pid & 255}`
}
