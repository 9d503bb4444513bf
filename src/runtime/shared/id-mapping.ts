/** Translates between the user and group IDs of a remapped container and those of the host. */
import { constants, type Stats } from 'node:fs'
import { basename, join } from 'node:path'
import { damagedFileError } from '../../base/damaged-file.ts'
import { SwarmError } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { tryParseJson } from '../../base/json.ts'
import type { NamespaceMaker } from '../../host/kernel-names.ts'

/** Holds the mapping of a remapped task, from before its first mount until it is released. */
export const ID_MAPPING_FILE = 'userns.json'

/** Not in /run/skein, which an operator may have closed to other users to protect the socket. */
const STAGING_ROOT = '/run/skein-userns'

/** The ID that the kernel shows for an owner that has no mapping. */
const OVERFLOW_ID = 65_534

/** One line of `uid_map` or `gid_map`, with the field names of the OCI runtime-spec. */
export interface IdRange {
  readonly containerID: number
  readonly hostID: number
  readonly size: number
}

/** In each list, the container's IDs start at 0 and have no gaps. */
export interface IdMapping {
  readonly uids: readonly IdRange[]
  readonly gids: readonly IdRange[]
}

export interface Owner {
  readonly uid: number
  readonly gid: number
}

export const ROOT: Owner = { uid: 0, gid: 0 }

/** Returns the path of a task's staging directory; see `userns/staging.ts`. */
export function stagingPath(directory: string): string {
  return join(STAGING_ROOT, basename(directory))
}

/** Returns undefined if the task in `directory` is not remapped. @throws STORAGE_CORRUPT */
export async function readIdMapping(directory: string): Promise<IdMapping | undefined> {
  const path = join(directory, ID_MAPPING_FILE)
  const text = await readTextFile(path)
  if (text === undefined) return undefined
  const mapping = tryParseJson(text)
  if (mapping === undefined) throw damagedFileError(path, 'restart the container')
  // The cast is safe because only `ContainerBundles` writes the file.
  return mapping as IdMapping
}

/** Returns the function that creates the network namespace of a remapped task. */
export function networkNamespaceMaker(mapping: IdMapping): NamespaceMaker {
  return async (path) => {
    const { createNetworkNamespace } = await import('../userns/namespaces.ts')
    await createNetworkNamespace(path, mapping)
  }
}

/** Returns how many IDs the container has. */
export function idCount(ranges: readonly IdRange[]): number {
  return ranges.reduce((sum, { size }) => sum + size, 0)
}

/** @throws INVALID_ARGUMENT if the container does not have one of the IDs */
export function withHostOwner<T extends Owner>(item: T, mapping: IdMapping | undefined): T {
  if (mapping === undefined) return item
  const uid = toHostId(mapping.uids, item.uid, 'user')
  return { ...item, uid, gid: toHostId(mapping.gids, item.gid, 'group') }
}

/** Returns the item with the owner that the container sees. */
export function withContainerOwner<T extends Owner>(item: T, { uids, gids }: IdMapping): T {
  return { ...item, uid: toContainerId(uids, item.uid), gid: toContainerId(gids, item.gid) }
}

/** Whether the container's root user may enter a directory of the host. */
export function canRootEnter({ uid, gid, mode }: Stats, mapping: IdMapping): boolean {
  // Its capabilities apply only if the container has both IDs.
  if (findHostRange(mapping.uids, uid) && findHostRange(mapping.gids, gid)) return true
  const root = withHostOwner(ROOT, mapping)
  if (uid === root.uid) return (mode & constants.S_IXUSR) !== 0
  return (mode & (gid === root.gid ? constants.S_IXGRP : constants.S_IXOTH)) !== 0
}

function findHostRange(ranges: readonly IdRange[], id: number): IdRange | undefined {
  return ranges.find(({ hostID, size }) => id >= hostID && id < hostID + size)
}

function toHostId(ranges: readonly IdRange[], id: number, kind: 'user' | 'group'): number {
  const range = ranges.find(({ containerID, size }) => id >= containerID && id < containerID + size)
  if (range !== undefined) return range.hostID + id - range.containerID
  const reason = `the container's user namespace has only the IDs 0 to ${idCount(ranges) - 1}`
  const advice = `use a lower ID, or a larger range in /etc/sub${kind === 'user' ? 'uid' : 'gid'}`
  throw new SwarmError('INVALID_ARGUMENT', `${kind} ${id}: ${reason}; ${advice}`)
}

function toContainerId(ranges: readonly IdRange[], id: number): number {
  const range = findHostRange(ranges, id)
  return range === undefined ? OVERFLOW_ID : range.containerID + id - range.hostID
}
