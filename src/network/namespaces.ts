/** Creates and removes the files that pin container network namespaces, using the addon. */
import { mkdirSync } from 'node:fs'
import { dirname } from 'node:path'
import type { Native } from '../host/addon.ts'
import { fromNative, isNetlinkError } from './netlink/netlink-error.ts'

/** Creates a network namespace that is pinned by a new file at `path`. @throws NetlinkError */
export async function createNamespace(native: Native, path: string): Promise<void> {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 })
  try {
    await native.createNetns(path)
  } catch (error) {
    throw fromNative(error, `create network namespace ${path}`)
  }
}

/** Removes the file if it exists. The namespace is destroyed when its last process exits. */
export async function removeNamespace(native: Native, path: string): Promise<void> {
  try {
    await native.removeNetns(path)
  } catch (error) {
    const netlinkError = fromNative(error, `remove network namespace ${path}`)
    if (!isNetlinkError(netlinkError, 'ENOENT')) throw netlinkError
  }
}
