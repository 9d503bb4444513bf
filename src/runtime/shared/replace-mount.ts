/** Replaces and copies the mounts of a running container (`native/replace.c`). */
import { SwarmError, errorText } from '../../base/errors.ts'
import { isKernelAtLeast } from '../../host/kernel-version.ts'
import { loadNative, requireAddon } from '../../host/addon.ts'

interface ReplaceMountAddon {
  replaceMount(pid: number, source: string, target: string): Promise<void>
  copyMount(pid: number, source: string, target: string): Promise<void>
}

/** Whether this host can replace mounts. That requires the addon, root and mount_setattr(2). */
export function canReplaceMounts(): boolean {
  return process.getuid?.() === 0 && isKernelAtLeast(5, 12) && loadNative().type === 'loaded'
}

/**
 * Mounts `source` read-only at `target` in the namespace of process `pid`. The switch is atomic: a
 * reader gets either the old file or the new one.
 * @throws UNAVAILABLE
 */
export async function replaceMount(pid: number, source: string, target: string): Promise<void> {
  const addon = requireAddon<ReplaceMountAddon>()
  try {
    await addon.replaceMount(pid, source, target)
  } catch (cause) {
    throw new SwarmError('UNAVAILABLE', `cannot replace ${target}: ${errorText(cause)}`, { cause })
  }
}

/**
 * Mounts the directory `source` of process `pid` at `target` on the host. Needs Linux 5.2.
 * @throws UNAVAILABLE
 */
export async function copyMount(pid: number, source: string, target: string): Promise<void> {
  const addon = requireAddon<ReplaceMountAddon>()
  try {
    await addon.copyMount(pid, source, target)
  } catch (cause) {
    throw new SwarmError('UNAVAILABLE', `cannot share ${source}: ${errorText(cause)}`, { cause })
  }
}
