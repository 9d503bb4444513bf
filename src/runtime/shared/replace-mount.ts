/** Other files in the place of those that are mounted in a container (`native/replace.c`). */
import { SwarmError, errorText } from '../../base/errors.ts'
import { ADDON_PATH, loadAddon } from '../../host/program-files.ts'
import { isKernelAtLeast } from '../../host/kernel-version.ts'

interface Replacer {
  replaceMount(pid: number, source: string, target: string): Promise<void>
}

/** Whether this host can: it takes the addon, root, and mount_setattr(2). */
export function canReplaceMounts(): boolean {
  return process.getuid?.() === 0 && isKernelAtLeast(5, 12) && maybeReplacer() !== undefined
}

/**
 * Shows `source` at the path `target` of the process `pid`, read-only: who opens it gets the old
 * file or the new one. @throws UNAVAILABLE
 */
export async function replaceMount(pid: number, source: string, target: string): Promise<void> {
  const replacer = maybeReplacer()
  if (replacer === undefined) throw new SwarmError('UNAVAILABLE', 'the netlink addon is not built')
  try {
    await replacer.replaceMount(pid, source, target)
  } catch (cause) {
    throw new SwarmError('UNAVAILABLE', `cannot replace ${target}: ${errorText(cause)}`, { cause })
  }
}

function maybeReplacer(): Replacer | undefined {
  try {
    return loadAddon(ADDON_PATH) as Replacer
  } catch {
    // Not built, or made for another machine: what the caller cannot do without it is the same.
    return undefined
  }
}
