/** The types and options that a mount may have, for both services and standalone containers. */
import { resolve } from 'node:path'
import { DOCKER_SOCKET, SOCKET_PATH_DEFAULT } from '../../base/socket-paths.ts'
import { parseBytes } from '../../formats/quantity.ts'
import { pathBelow } from './compose-mounts.ts'
import type { MountSpec } from './spec.ts'

export const IMAGE_MOUNT_PROBLEM =
  'mounts of images are not supported; add the files to your own image with COPY --from=IMAGE, ' +
  'or copy them to a volume'

const UNSUPPORTED_TYPES: Readonly<Partial<Record<MountSpec['Type'], string>>> = {
  npipe: 'named pipes (npipe) exist on Windows only',
  cluster: 'cluster volumes are not supported; use a volume with the options type=nfs or type=cifs',
  image: IMAGE_MOUNT_PROBLEM,
}

/** Source: mount(8), tmpfs(5). */
const TMPFS_OPTIONS: readonly RegExp[] = [
  /^(?:defaults|ro|rw|a?sync|dirsync)$/,
  /^(?:no)?(?:suid|dev|exec|mand|atime|diratime|relatime|strictatime)$/,
  /^r?(?:private|shared|slave|unbindable)$/,
  /^[ug]id=\d{1,10}$/,
  /^mode=[0-7]{1,11}$/,
  /^size=\d+[kKmMgGtT%]?$/,
  /^nr_(?:inodes|blocks)=\d+[kKmMgGtT]?$/,
  // A comma would begin another option.
  /^mpol=[\w=:-]+$/,
]

/** Returns the options of a tmpfs as mount(8) spells them, such as `noatime` and `uid=1000`. */
export function tmpfsOptions({ TmpfsOptions: options }: MountSpec): readonly string[] {
  return (options?.Options ?? []).map((parts) => parts.join('='))
}

/** Parses options in the syntax of mount(8), such as `rw,noexec,size=64m,uid=1000`. */
export function parseTmpfsMount(target: string, options: string): MountSpec {
  const Options = options
    .split(',')
    .filter((option) => option !== '')
    .map(splitTmpfsOption)
  const access = Options.findLast(([name]) => name === 'ro' || name === 'rw')
  return {
    Type: 'tmpfs',
    Target: target,
    ...(access?.[0] === 'ro' ? { ReadOnly: true } : {}),
    TmpfsOptions: { Options },
  }
}

/** Splits `name=value`. A size may have a form that the kernel does not read, such as `1.5gb`. */
function splitTmpfsOption(option: string): readonly string[] {
  const [, name, value = ''] = /^([^=]*)=(.*)$/s.exec(option) ?? []
  if (name === undefined) return [option]
  const bytes = name === 'size' ? parseBytes(value) : Number.NaN
  return [name, Number.isNaN(bytes) ? value : String(bytes)]
}

/** Explains why no node can provide a mount's type or options. Returns undefined if all can. */
export function mountOptionProblem(mount: MountSpec): string | undefined {
  if (mount.Type !== 'tmpfs') return UNSUPPORTED_TYPES[mount.Type]
  if ((mount.TmpfsOptions?.SizeBytes ?? 0) < 0) return 'the size must not be negative'
  const unknown = tmpfsOptions(mount).find(
    (option) => !TMPFS_OPTIONS.some((form) => form.test(option)),
  )
  return unknown === undefined ? undefined : `invalid tmpfs option ${JSON.stringify(unknown)}`
}

export function isDockerSocket(path: string): boolean {
  return [DOCKER_SOCKET, '/run/docker.sock'].includes(resolve(path))
}

/** If a node has nothing at such a path, it mounts its API's socket, wherever that is. */
export function isApiSocket(path: string): boolean {
  return isDockerSocket(path) || resolve(path) === SOCKET_PATH_DEFAULT
}

/**
 * Adds an anonymous volume for each of the image's volume directories. Directories at or below one
 * of the spec's mounts are skipped: a volume there would hide the service's data, and new files
 * would be deleted with the task.
 */
export function withImageVolumes(
  mounts: readonly MountSpec[],
  directories: readonly string[],
): readonly MountSpec[] {
  const targets = mounts.map(({ Target: target }) => resolve('/', target))
  const isCovered = (path: string): boolean =>
    targets.some((target) => pathBelow(path, target) !== undefined)
  const missing = new Set(
    directories.map((path) => resolve('/', path)).filter((path) => !isCovered(path)),
  )
  return [...mounts, ...[...missing].map((Target): MountSpec => ({ Type: 'volume', Target }))]
}
