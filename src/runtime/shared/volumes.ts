/**
 * Volumes are host directories in which containers store files. A named volume is shared by all of
 * the node's tasks and outlives them. An anonymous volume belongs to one task and is deleted with
 * it.
 *
 * As in Docker, a new volume is initialised with the files, owner and mode that the image has at
 * the mount point, so that the image's user can write to it.
 */
import { existsSync } from 'node:fs'
import { mkdir, readdir, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { syncPath, writeFileDurably } from '../../base/durable-file.ts'
import { invalidArgument } from '../../base/errors.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'
import {
  findInRoot,
  ignoreUnresolved,
  openFile,
  openInRoot,
  type Directory,
} from '../../host/files/rooted-files.ts'
import { runTool } from '../../host/run-command.ts'
import type { SerialQueues } from '../../base/serial-queue.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { seedPrivateDirectory, seedSharedVolume } from './volume-seed.ts'

/** The directories and settings for creating a task's volumes. */
export interface VolumeContext {
  /** Parent directory of named volumes. */
  readonly volumesDirectory: string
  /** Holds the task's anonymous volumes. */
  readonly taskDirectory: string
  /**
   * The container's root file system, fully assembled but not yet in use. If omitted, volumes start
   * empty.
   */
  readonly root?: string | undefined
  /** One queue per volume name, so that two tasks never populate the same volume concurrently. */
  readonly queues: SerialQueues
}

/**
 * Returns the host directory for a mount of type `volume`, creating it if necessary.
 * @throws INVALID_ARGUMENT
 */
export async function ensureVolumeDirectory(
  mount: MountSpec,
  context: VolumeContext,
): Promise<string> {
  const { Source: name = '', VolumeOptions: options = {} } = mount
  await using source =
    options.NoCopy === true || context.root === undefined
      ? undefined
      : await openInRoot(context.root, mount.Target)
  if (name === '') {
    const directory = join(context.taskDirectory, 'volumes', encodeURIComponent(mount.Target))
    await mkdir(directory, { recursive: true, mode: 0o755 })
    if (source !== undefined) await seedPrivateDirectory(source, directory)
    return directory
  }
  if (!VOLUME_NAME.test(name)) {
    throw invalidArgument(`invalid mount config for type "volume": invalid volume name "${name}"`)
  }
  const directory = join(context.volumesDirectory, name)
  await mkdir(directory, { recursive: true, mode: 0o755 })
  await context.queues.run(name, () => initialiseVolume(directory, source, context))
  return directory
}

/** Returns a mount's subpath in its named volume, or undefined if it mounts the whole volume. */
export function subpathOf({
  Source: name = '',
  VolumeOptions: options,
}: MountSpec): string | undefined {
  return name === '' || options?.Subpath === '' ? undefined : options?.Subpath
}

/**
 * Opens a directory inside the volume at `directory`. Callers must mount the descriptor, never the
 * path, because a running container that shares the volume could change what the path points to.
 * @throws INVALID_ARGUMENT
 */
export async function openSubpath(directory: string, subpath: string): Promise<Directory> {
  const subdirectory = await openInRoot(directory, subpath)
  if (subdirectory !== undefined) return subdirectory
  throw invalidArgument(`volume "${basename(directory)}" has no directory "${subpath}"`)
}

/** Like {@link openSubpath}, but also opens a regular file if the mount allows that. */
export async function openMountSource(
  directory: string,
  subpath: string,
  allowsFile = false,
): Promise<AsyncDisposable & { readonly descriptor: number }> {
  await using location = allowsFile
    ? await findInRoot(directory, subpath, { followsLast: true }).catch(ignoreUnresolved)
    : undefined
  const file = location && (await openFile(location))
  if (file === undefined) return await openSubpath(directory, subpath)
  return { descriptor: file.fd, [Symbol.asyncDispose]: () => file.close() }
}

/**
 * Copies the image's files into an empty volume. A marker file exists in `.unfinished` until the
 * copied files are durable, so that the copy is redone after a power failure.
 */
async function initialiseVolume(
  directory: string,
  source: Directory | undefined,
  { volumesDirectory, taskDirectory }: VolumeContext,
): Promise<void> {
  const markers = join(volumesDirectory, '.unfinished')
  const marker = join(markers, basename(directory))
  const isEmpty = (await readdir(directory)).length === 0
  if (!isEmpty && !existsSync(marker)) return
  if (source !== undefined && (await source.names()).length > 0) {
    await mkdir(markers, { recursive: true, mode: 0o755 })
    await writeFileDurably(marker, new Uint8Array())
    await seedSharedVolume(source, directory, taskDirectory)
    await runTool(['sync', '--file-system', directory])
    await rm(marker)
    await syncPath(markers)
  } else if (source !== undefined) {
    await seedSharedVolume(source, directory, taskDirectory)
  }
}
