/**
 * Mount propagation between the host and a container. A slave bind shows what the host mounts
 * later, and a shared bind also shows the container's mounts on the host. Both work only if the
 * host's mount passes such events on. Source: mount_namespaces(7).
 */
import { realpath } from 'node:fs/promises'
import { resolve } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { findMount, isAtOrBelow, readMountTable } from '../../host/mount-table.ts'
import type { MountSpec } from '../../store/specs/spec.ts'

/**
 * Returns the propagation of a bind mount. As in Docker, the default is `rprivate`, except that a
 * bind that contains the data directory, such as `/`, follows the host if it can. Otherwise it
 * would keep other containers' volumes mounted.
 * @throws INVALID_ARGUMENT if the host's mount cannot provide the requested propagation
 */
export async function bindPropagation(
  { BindOptions: options = {} }: MountSpec,
  paths: { readonly source: string; readonly volumesDirectory: string },
): Promise<string> {
  const { source, volumesDirectory } = paths
  const { Propagation: requested } = options
  if (requested?.endsWith('private') === true) return requested
  // The host's later mounts would be writable, even below a read-only bind.
  const mayFollow =
    isAtOrBelow(volumesDirectory, resolve(source)) && options.ReadOnlyForceRecursive !== true
  if (requested === undefined && !mayFollow) return 'rprivate'
  const {
    point = '/',
    isShared,
    isSlave,
  } = findMount(await readMountTable(), await realpath(source)) ?? {}
  const canFollow = isShared === true || isSlave === true
  if (requested === undefined) return canFollow ? 'rslave' : 'rprivate'
  const needsShared = requested.endsWith('shared')
  if (needsShared ? isShared === true : canFollow) return requested
  const kind = needsShared ? 'shared' : 'shared or slave'
  throw new SwarmError(
    'INVALID_ARGUMENT',
    `path ${source} is mounted on ${point} but it is not a ${kind} mount; ` +
      `run "mount --make-rshared ${point}" on the node, or remove the option ${requested}`,
  )
}

/**
 * Returns the propagation that a container's mount namespace needs for its binds to stay connected
 * to the host, or undefined if they are all private.
 */
export function rootPropagation(
  mounts: readonly { readonly type: string; readonly options: readonly string[] }[],
): 'shared' | 'rslave' | undefined {
  const options = mounts.flatMap((mount) => (mount.type === 'bind' ? mount.options : []))
  if (options.some((option) => option.endsWith('shared'))) return 'shared'
  return options.some((option) => option.endsWith('slave')) ? 'rslave' : undefined
}
