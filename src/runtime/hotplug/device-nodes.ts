/**
 * Creates and removes device nodes below a container's root. No link is followed, because it could
 * lead into a volume or a directory of the host.
 */
import { lchown, mkdir, rename, stat, unlink } from 'node:fs/promises'
import { basename, dirname } from 'node:path'
import { ignoreErrno, preconditionError } from '../../base/errors.ts'
import { toByteString, type Directory } from '../../host/files/rooted-files.ts'
import { makeNode } from '../../host/system-calls.ts'
import type { DeviceNode } from '../oci/devices.ts'
import { ROOT, idCount, withHostOwner, type IdMapping, type Owner } from '../shared/id-mapping.ts'

/** A node has this name until its owner and mode are set. */
const TEMPORARY_NAME = '.skein-device'

/** Replaces any file at the node's path. @throws FAILED_PRECONDITION */
export async function placeNode(
  root: Directory,
  node: DeviceNode,
  mapping: IdMapping | undefined,
): Promise<void> {
  const { path, type, major, minor, fileMode } = node
  await using parent = await openParent(root, path, withHostOwner(ROOT, mapping))
  if (parent === undefined) {
    throw preconditionError(`${dirname(path)} is not a directory in the container`)
  }
  if (await isHostDev(parent)) return
  const temporary = parent.at(TEMPORARY_NAME)
  await unlink(temporary).catch(ignoreErrno('ENOENT'))
  makeNode(temporary, 0, { type: type === 'c' ? 'characterDevice' : 'blockDevice', major, minor })
  const { uid, gid } = mapping === undefined ? node : remappedOwner(node, mapping)
  await lchown(temporary, uid, gid)
  await parent.chmod(TEMPORARY_NAME, fileMode)
  await rename(temporary, parent.at(toByteString(basename(path))))
}

export async function removeNode(root: Directory, path: string): Promise<void> {
  await using parent = await openParent(root, path)
  if (parent === undefined || (await isHostDev(parent))) return
  await unlink(parent.at(toByteString(basename(path)))).catch(ignoreErrno('ENOENT'))
}

/** A privileged container can mount the host's devtmpfs, whose nodes belong to the kernel. */
async function isHostDev(directory: Directory): Promise<boolean> {
  return (await directory.entry('.')).stats?.dev === (await stat('/dev')).dev
}

/** If the container lacks the ID that owns the host's node, its root takes that ID's place. */
function remappedOwner({ uid, gid }: Owner, mapping: IdMapping): Owner {
  const owner = {
    uid: uid < idCount(mapping.uids) ? uid : ROOT.uid,
    gid: gid < idCount(mapping.gids) ? gid : ROOT.gid,
  }
  return withHostOwner(owner, mapping)
}

/** If `owner` is given, missing directories are created for it. */
async function openParent(
  root: Directory,
  path: string,
  owner?: Owner,
): Promise<Directory | undefined> {
  let current = await root.open('.')
  for (const name of toByteString(dirname(path)).split('/').filter(Boolean)) {
    await using parent = current
    if (parent === undefined) return undefined
    if (owner !== undefined && (await parent.entry(name)).stats === undefined) {
      await mkdir(parent.at(name))
      await lchown(parent.at(name), owner.uid, owner.gid)
      await parent.chmod(name, 0o755)
    }
    current = await parent.open(name)
  }
  return current
}
