/**
 * Finds out which devices are plugged in. Callers poll, because inotify does not suit /dev: a watch
 * on a directory wakes the daemon for every write to a device in it, /dev/null included.
 */
import { existsSync } from 'node:fs'
import { lstat, stat } from 'node:fs/promises'
import { hasErrno } from '../../base/errors.ts'
import { isAtOrBelow } from '../../host/mount-table.ts'
import { findDevices, isPseudoTerminal, type HostDevice } from '../../runtime/oci/devices.ts'
import type { PluggedDevice } from '../../runtime/task-directory.ts'

/** Returns the devices at the given paths. A directory may have several. */
export async function scanDevices(paths: readonly string[]): Promise<PluggedDevice[]> {
  const plugged: PluggedDevice[] = []
  for (const path of paths) plugged.push(...(await scanPath(path)))
  return plugged
}

async function scanPath(path: string): Promise<PluggedDevice[]> {
  try {
    // Any other directory could be too large to be read again and again.
    if (!isAtOrBelow(path, '/dev') && (await stat(path)).isDirectory()) return []
    const found = await findDevices({ source: path, target: path, access: '' })
    if (typeof found === 'string') return []
    return await Promise.all(found.map((device) => identify(path, device)))
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ENOTDIR', 'ELOOP', 'EACCES')) return []
    throw error
  }
}

/**
 * The kernel creates a new inode each time a device is plugged in, except that pseudo-terminals
 * reuse their inode numbers and have no birth time. For them, the time at which the link was made
 * is used instead. The times are only compared for equality.
 */
async function identify(path: string, device: HostDevice): Promise<PluggedDevice> {
  const { source, stats, node } = device
  const createdMs = isPseudoTerminal(device) ? (await lstat(source)).ctimeMs : stats.birthtimeMs
  return {
    path,
    number: `${node.type === 'b' ? 'block' : 'char'}/${node.major}:${node.minor}`,
    instance: `${stats.dev}/${stats.ino}/${createdMs}`,
  }
}

/** Whether some device of this host has the number at the moment. */
export function isNumberInUse(number: PluggedDevice['number']): boolean {
  return existsSync(`/sys/dev/${number}`)
}
