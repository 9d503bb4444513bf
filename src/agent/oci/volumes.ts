/**
 * Volumes: directories of this node that containers keep files in. A named one is shared by all of
 * the node's tasks and stays; one without a name belongs to a task and goes with it.
 *
 * As in Docker a new volume begins with what the image has in its place: files, owner and mode, so
 * that the image's own user can write there.
 */
import { existsSync } from 'node:fs'
import { mkdir, readdir, rm, stat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { syncPath, writeFileDurably } from '../../base/durable-file.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { VOLUME_NAME } from '../../base/local-volume.ts'
import { findInRoot, openDirectory } from '../../base/rooted-files.ts'
import { runTool } from '../../base/run-command.ts'
import type { SerialQueues } from '../../base/serial-queue.ts'
import type { MountSpec } from '../../store/spec.ts'
import { hasErrno } from '../json-file.ts'
import { resolveInRoot } from './rootfs-path.ts'
import { relabel } from './selinux.ts'

/** Where a task's volumes are. */
export interface VolumePlace {
  /** Of named ones. */
  readonly volumesDirectory: string
  /** Of those without a name. */
  readonly taskDirectory: string
  /** The container's root, complete, with nothing running in it; absent: volumes begin empty. */
  readonly root?: string | undefined
  /** SELinux's for files that containers share. */
  readonly label?: string | undefined
  /** By the names of volumes: two tasks must not fill the same one at once. */
  readonly queues: SerialQueues
}

/** Longest copy of an image's files, milliseconds: gigabytes on a slow card. */
const COPY_TIMEOUT_MS = 60 * 60_000

/** The host's directory for a mount of type `volume`, made if need be. @throws INVALID_ARGUMENT */
export async function volumeDirectory(mount: MountSpec, place: VolumePlace): Promise<string> {
  const { Source: name = '', VolumeOptions: options = {} } = mount
  const source =
    options.NoCopy === true || place.root === undefined
      ? undefined
      : await resolveInRoot(place.root, mount.Target)
  if (name === '') {
    const directory = join(place.taskDirectory, 'volumes', encodeURIComponent(mount.Target))
    await mkdir(directory, { recursive: true, mode: 0o755 })
    if (source !== undefined && (await isDirectory(source))) await copyFiles(source, directory)
    if (place.label !== undefined) await relabel(place.label, [directory])
    return directory
  }
  if (!VOLUME_NAME.test(name)) {
    const message = `invalid mount config for type "volume": invalid volume name "${name}"`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const directory = join(place.volumesDirectory, name)
  await mkdir(directory, { recursive: true, mode: 0o755 })
  await place.queues.run(name, () => begin(directory, source, place))
  return directory
}

/** The directory inside its named volume that a mount asks for; undefined for the whole volume. */
export function subpathOf({
  Source: name = '',
  VolumeOptions: options,
}: MountSpec): string | undefined {
  return name === '' || options?.Subpath === '' ? undefined : options?.Subpath
}

/**
 * Opens a directory inside the volume at `directory`. Mount the descriptor, never the path: running
 * containers may share the volume. @throws INVALID_ARGUMENT
 */
export async function openSubpath(directory: string, subpath: string): Promise<FileHandle> {
  try {
    await using place = await findInRoot(directory, subpath, { followsLast: true })
    return await openDirectory(place.path)
  } catch (cause) {
    if (!isSwarmError(cause) && !hasErrno(cause, 'ENOENT', 'ENOTDIR')) throw cause
    const message = `volume "${basename(directory)}": has no directory "${subpath}"`
    throw new SwarmError('INVALID_ARGUMENT', message, { cause })
  }
}

/**
 * Gives an empty volume the image's files. Until they are safe on disk there is a mark beside the
 * volumes: who finds it after a power cut begins again.
 */
async function begin(
  directory: string,
  source: string | undefined,
  { volumesDirectory, label }: VolumePlace,
): Promise<void> {
  const marks = join(volumesDirectory, '.unfinished')
  const mark = join(marks, basename(directory))
  const isEmpty = (await readdir(directory)).length === 0
  if (!isEmpty && !existsSync(mark)) return
  if (source !== undefined && (await hasFiles(source))) {
    await mkdir(marks, { recursive: true, mode: 0o755 })
    await writeFileDurably(mark, new Uint8Array())
    await copyFiles(source, directory)
    await runTool(['sync', '--file-system', directory])
    await rm(mark)
    await syncPath(marks)
  } else if (source !== undefined && (await isDirectory(source))) {
    await copyFiles(source, directory)
  }
  if (label !== undefined) await relabel(label, [directory])
}

/** With the owner and mode of `source` itself. */
async function copyFiles(source: string, directory: string): Promise<void> {
  const argv = ['cp', '--archive', '--reflink=auto', '--', `${source}/.`, directory]
  await runTool(argv, { timeoutMs: COPY_TIMEOUT_MS })
}

async function hasFiles(path: string): Promise<boolean> {
  return (await isDirectory(path)) && (await readdir(path)).length > 0
}

async function isDirectory(path: string): Promise<boolean> {
  try {
    return (await stat(path)).isDirectory()
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ENOTDIR')) return false
    throw error
  }
}
