/**
 * Mount propagation between the host and a container. A slave bind shows what the host mounts
 * later, and a shared bind also shows the container's mounts on the host. Both work only if the
 * host's mount passes such events on. Source: mount_namespaces(7).
 */
import { resolve } from 'node:path'
import { invalidArgument } from '../../base/errors.ts'
import { findHostMount, isAtOrBelow } from '../../host/mount-table.ts'
import type { MountSpec } from '../../store/specs/spec.ts'

interface BindPaths {
  readonly source: string
  readonly volumesDirectory: string
}

/**
 * Returns the propagation of a bind mount that requests none. As in Docker, that is `rprivate`,
 * except that a bind that contains the data directory, such as `/`, follows the host if it can.
 * Otherwise it would keep other containers' volumes mounted.
 */
export function defaultPropagation(
  { BindOptions: options = {} }: MountSpec,
  { source, volumesDirectory }: BindPaths,
): 'rslave' | 'rprivate' {
  // The host's later mounts would be writable, even below a read-only bind.
  if (options.ReadOnlyForceRecursive === true) return 'rprivate'
  if (!isAtOrBelow(volumesDirectory, resolve(source))) return 'rprivate'
  const { isShared, isSlave } = findHostMount(source) ?? {}
  return isShared === true || isSlave === true ? 'rslave' : 'rprivate'
}

/**
 * Returns the propagation of a bind mount.
 * @throws INVALID_ARGUMENT if the host's mount cannot provide the requested propagation
 */
export function bindPropagation(mount: MountSpec, paths: BindPaths): string {
  const { source } = paths
  const requested = mount.BindOptions?.Propagation
  if (requested === undefined) return defaultPropagation(mount, paths)
  if (requested.endsWith('private')) return requested
  const { point = '/', isShared, isSlave } = findHostMount(source) ?? {}
  const canFollow = isShared === true || isSlave === true
  const needsShared = isSharedBind(mount)
  if (needsShared ? isShared === true : canFollow) return requested
  const kind = needsShared ? 'shared' : 'shared or slave'
  throw invalidArgument(
    `path ${source} is mounted on ${point} but it is not a ${kind} mount; ` +
      `run "mount --make-rshared ${point}" on the node, or remove the option ${requested}`,
  )
}

/** Whether the mount passes the container's mounts on to the host. */
export function isSharedBind({ BindOptions: options }: MountSpec): boolean {
  return options?.Propagation?.endsWith('shared') === true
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
