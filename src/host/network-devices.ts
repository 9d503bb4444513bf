/** Looks up network devices without the addon. */
import { readFile } from 'node:fs/promises'

/** Whether this process's network namespace has the device. Unlike /sys, /proc follows `setns`. */
export async function hasDevice(name: string): Promise<boolean> {
  const lines = (await readFile('/proc/net/dev', 'utf8')).split('\n')
  return lines.some((line) => line.trimStart().startsWith(`${name}:`))
}
