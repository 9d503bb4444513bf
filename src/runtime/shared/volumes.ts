/**
 * Volumes: directories of this node that containers keep files in. A named one is shared by all of
 * the node's tasks and stays; one without a name belongs to a task and goes with it.
 *
 * As in Docker a new volume begins with what the image has in its place: files, owner and mode, so
 * that the image's own user can write there.
 */
import { existsSync } from 'node:fs'
import { mkdir, readdir, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { syncPath, writeFileDurably } from '../../base/durable-file.ts'
import { SwarmError } from '../../base/errors.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'
import { openInRoot } from '../../host/files/rooted-files.ts'
import type { Directory } from '../../host/files/rooted-files.ts'
import { runTool } from '../../host/run-command.ts'
import type { SerialQueues } from '../../base/serial-queue.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { relabel } from '../oci/security/selinux.ts'
import { seedPrivate, seedShared } from './volume-seed.ts'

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

/** The host's directory for a mount of type `volume`, made if need be. @throws INVALID_ARGUMENT */
export async function volumeDirectory(mount: MountSpec, place: VolumePlace): Promise<string> {
  const { Source: name = '', VolumeOptions: options = {} } = mount
  await using source =
    options.NoCopy === true || place.root === undefined
      ? undefined
      : await openInRoot(place.root, mount.Target)
  if (name === '') {
    const directory = join(place.taskDirectory, 'volumes', encodeURIComponent(mount.Target))
    await mkdir(directory, { recursive: true, mode: 0o755 })
    if (source !== undefined) await seedPrivate(source, directory)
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
export async function openSubpath(directory: string, subpath: string): Promise<Directory> {
  const inside = await openInRoot(directory, subpath)
  if (inside !== undefined) return inside
  const message = `volume "${basename(directory)}": has no directory "${subpath}"`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

/**
 * Gives an empty volume the image's files. Until they are safe on disk there is a mark beside the
 * volumes: who finds it after a power cut begins again.
 */
async function begin(
  directory: string,
  source: Directory | undefined,
  { volumesDirectory, taskDirectory, label }: VolumePlace,
): Promise<void> {
  const marks = join(volumesDirectory, '.unfinished')
  const mark = join(marks, basename(directory))
  const isEmpty = (await readdir(directory)).length === 0
  if (!isEmpty && !existsSync(mark)) return
  if (source !== undefined && (await source.names()).length > 0) {
    await mkdir(marks, { recursive: true, mode: 0o755 })
    await writeFileDurably(mark, new Uint8Array())
    await seedShared(source, directory, taskDirectory)
    await runTool(['sync', '--file-system', directory])
    await rm(mark)
    await syncPath(marks)
  } else if (source !== undefined) {
    await seedShared(source, directory, taskDirectory)
  }
  if (label !== undefined) await relabel(label, [directory])
}
