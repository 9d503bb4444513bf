/**
 * The volume labels with which `skein deploy` replaces bind mounts and marks external volumes
 * (docs/internals/volumes.md#bind-mounts). They are labels because the docker CLI drops unknown
 * fields when it updates a service.
 */
import { posix } from 'node:path'
import { features } from '../features.ts'
import type { FormatSource } from '../format.ts'
import type { MountSpec, TaskSpec } from './spec.ts'

/** Names the archive that fills a new volume, or is {@link UPLOAD}. */
export const FILES_LABEL = 'skein.files'

/**
 * The part of such a volume to mount. A directory ends with a slash. It replaces `Subpath`, which
 * docker CLIs before version 26 drop, and which cannot be a file.
 */
export const SUBPATH_LABEL = 'skein.files.subpath'

/** The ID of a user whose files, like root's, are given to the container's user. */
export const OWNER_LABEL = 'skein.files.owner'

/** The files are too large for secrets, so the client uploads them to the task's node. */
export const UPLOAD = 'upload'

/** Marks an anchor: a volume that is never mounted, and stands for this path on its node. */
export const HOST_PATH_LABEL = 'skein.host-path'

/** Marks a volume that the file declares as external. It must exist, and is never created. */
export const REQUIRED_LABEL = 'skein.external'

/** @limit deployments Mounted file or read-only folder. A node holds it in memory to unpack it. */
export const ARCHIVE_BYTES_MAX = 16 * 1024 * 1024

const PARTS_DIRECTORY = '/.skein/files/'

/** Returns the target of the secret that holds one part of a Brotli-compressed tar archive. */
export function archivePartPath(archive: string, index: number): string {
  return `${PARTS_DIRECTORY}${archive}/${index}`
}

/** Such a secret is unpacked by the node, and is not mounted. */
export function isArchivePart({ path }: { readonly path: string }): boolean {
  return path.startsWith(PARTS_DIRECTORY)
}

export function archiveOf(mount: MountSpec): string | undefined {
  return labelOf(mount, FILES_LABEL)
}

export function deployedSubpathOf(mount: MountSpec): string | undefined {
  return archiveOf(mount) === undefined ? undefined : labelOf(mount, SUBPATH_LABEL)
}

export function projectOwnerOf(mount: MountSpec): string | undefined {
  return labelOf(mount, OWNER_LABEL)
}

/** Such a file never gets another owner, because it would then run with that user's rights. */
export function isSetIdProgram(isFile: boolean, mode: number): boolean {
  return isFile && (mode & 0o6000) !== 0
}

export function anchoredPathOf(mount: MountSpec): string | undefined {
  return labelOf(mount, HOST_PATH_LABEL)
}

export function isComposeMount(mount: MountSpec): boolean {
  return (archiveOf(mount) ?? anchoredPathOf(mount)) !== undefined
}

export function isRequiredVolume(mount: MountSpec): boolean {
  return labelOf(mount, REQUIRED_LABEL) !== undefined
}

/** Returns the names of the volumes that must exist, once every node is able to report them. */
export function requiredVolumes(store: FormatSource, { ContainerSpec }: TaskSpec): string[] {
  const names = (ContainerSpec.Mounts ?? []).filter(isRequiredVolume).flatMap((m) => m.Source ?? [])
  return names.length > 0 && features(store).requiredVolumes ? names : []
}

function labelOf(
  { Type: type, VolumeOptions: options }: MountSpec,
  label: string,
): string | undefined {
  return type === 'volume' && !options?.DriverConfig?.Options ? options?.Labels?.[label] : undefined
}

/** Returns `path` relative to `parent`, which is empty if they are equal, or else undefined. */
export function pathBelow(path: string, parent: string): string | undefined {
  const rest = posix.relative(parent, path)
  return rest.split('/')[0] === '..' ? undefined : rest
}

export function pathsOverlap(a: string, b: string): boolean {
  return (pathBelow(a, b) ?? pathBelow(b, a)) !== undefined
}

/** The status with which a task asks the client for an upload. Clients compare the text. */
export function uploadRequest(volume: string): string {
  return `waiting for skein deploy to fill volume ${volume}; if it was interrupted, run it again`
}

/** These paths are interfaces of whichever node runs the task, and hold no application's data. */
const SYSTEM_PATHS = [
  /^\/(?:dev|proc|sys|(?:var\/)?run(?!\/media))(?:\/|$)/,
  /^\/(?:(?:usr\/)?lib\/modules|usr\/share\/zoneinfo)(?:\/|$)/,
  /^\/etc\/(?:localtime|timezone|machine-id|hostname|hosts|resolv\.conf|os-release|passwd|group)$/,
  /^\/(?:tmp\/\.X11-unix)?$|\.sock(?:et)?$/,
]

export function isSystemPath(path: string): boolean {
  return SYSTEM_PATHS.some((pattern) => pattern.test(path))
}
