/**
 * Reads and writes `/proc/sys` settings in any network namespace. Settings under `net/` belong to
 * the calling thread's namespace, so the addon enters the namespace on a short-lived thread.
 */
import type { Native } from '../../host/addon.ts'
import { fromNative } from './netlink-error.ts'

interface SysctlRef {
  /** Path relative to `/proc/sys`, for example `net/ipv4/ip_forward`. */
  readonly name: string
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
}

/** Reads a value, without its newline. @throws NetlinkError ENOENT if there is no such setting */
export async function readSysctl(native: Native, setting: SysctlRef): Promise<string> {
  try {
    const bytes = await native.readFile(setting.netns ?? null, `/proc/sys/${setting.name}`)
    return new TextDecoder().decode(bytes).trimEnd()
  } catch (error) {
    throw fromNative(error, `read sysctl "${setting.name}"`)
  }
}

/** Writes a value. @throws NetlinkError ENOENT if there is no such setting */
export async function writeSysctl(
  native: Native,
  setting: SysctlRef,
  value: string,
): Promise<void> {
  try {
    const bytes = new TextEncoder().encode(value)
    await native.writeFile(setting.netns ?? null, `/proc/sys/${setting.name}`, bytes)
  } catch (error) {
    throw fromNative(error, `write sysctl "${setting.name}"`)
  }
}
