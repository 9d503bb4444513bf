/** Files that keep network namespaces of containers, by the addon. */
import { mkdirSync } from 'node:fs'
import { dirname } from 'node:path'
import type { Native } from '../host/addon.ts'
import { fromNative, isNetlinkError } from './netlink/netlink-error.ts'

/** Makes a namespace that lives as long as the new file. @throws NetlinkError */
export async function makeNamespace(native: Native, path: string): Promise<void> {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 })
  try {
    await native.createNetns(path)
  } catch (error) {
    throw fromNative(error, `make network namespace ${path}`)
  }
}

/** Removes the file, if there is one; the namespace ends with its last process. */
export async function removeNamespace(native: Native, path: string): Promise<void> {
  try {
    await native.removeNetns(path)
  } catch (error) {
    const refusal = fromNative(error, `remove network namespace ${path}`)
    if (!isNetlinkError(refusal, 'ENOENT')) throw refusal
  }
}
