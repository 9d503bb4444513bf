/**
 * Volume subpaths for OCI runtimes. A runtime takes a mount's source as a path, and a container
 * that shares the volume could replace part of that path with a symbolic link. To prevent this, the
 * daemon opens the directory and bind-mounts the open descriptor at `volumes/.subpaths/TASK/N`, a
 * path that no container can change.
 *
 * These mount points are outside the task directory, which is deleted recursively, and they are
 * only ever removed with rmdir(2). A leftover mount therefore cannot cause a volume's files to be
 * deleted.
 */
import { existsSync } from 'node:fs'
import { mkdir, readdir, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { runTool } from '../../host/run-command.ts'
import type { Mounter } from '../../host/mount.ts'
import type { OciMount, TaskMount } from '../shared/mounts.ts'
import { openSubpath } from '../shared/volumes.ts'

/** Mounts and unmounts the subpaths of this node's containers. */
export class SubpathMounts {
  readonly #mounter: Mounter
  readonly #directory: string

  constructor(mounter: Mounter, volumesDirectory: string) {
    this.#mounter = mounter
    this.#directory = join(volumesDirectory, '.subpaths')
  }

  /**
   * Bind-mounts each subpath at a fixed path, and returns the mounts with those paths as sources.
   * @throws INVALID_ARGUMENT
   */
  async pin(taskId: string, mounts: readonly TaskMount[]): Promise<OciMount[]> {
    const pinned: OciMount[] = []
    for (const { subpath, ...mount } of mounts) {
      if (subpath === undefined) {
        pinned.push(mount)
        continue
      }
      await using directory = await openSubpath(mount.source, subpath)
      const source = join(this.#directory, taskId, String(pinned.length))
      await mkdir(source, { recursive: true, mode: 0o700 })
      // The mount must be private, or unmounting it would also unmount the volume's submounts.
      const bind = ['mount', '--no-canonicalize', '--rbind', '--make-rprivate']
      await runTool([...bind, '/proc/self/fd/3', source], { descriptors: [directory.descriptor] })
      pinned.push({ ...mount, source })
    }
    return pinned
  }

  /** Undoes {@link pin}, even if that was interrupted. Idempotent. */
  async release(taskId: string): Promise<void> {
    const directory = join(this.#directory, taskId)
    if (!existsSync(directory)) return
    for (const name of await readdir(directory)) {
      await this.#mounter.unmount(join(directory, name))
      await rmdir(join(directory, name))
    }
    await rmdir(directory)
  }
}
