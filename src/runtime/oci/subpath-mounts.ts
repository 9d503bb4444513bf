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
import { existsSync, fstatSync, statSync } from 'node:fs'
import { appendFile, mkdir, readdir, rmdir, unlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { runTool } from '../../host/run-command.ts'
import type { Mounter } from '../../host/mount.ts'
import type { OciMount, TaskMount } from '../shared/mounts.ts'
import { copyMount } from '../shared/replace-mount.ts'
import { openMountSource } from '../shared/volumes.ts'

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
   * A task that joins another container's IPC namespace also gets that container's /dev/shm.
   * @throws INVALID_ARGUMENT, UNAVAILABLE
   */
  async pin(taskId: string, mounts: readonly TaskMount[], ipcNamespace = ''): Promise<OciMount[]> {
    const pinned: OciMount[] = []
    for (const { subpath, allowsFile, ...mount } of mounts) {
      if (subpath === undefined) {
        pinned.push(mount)
        continue
      }
      await using opened = await openMountSource(mount.source, subpath, allowsFile)
      const source = join(this.#directory, taskId, String(pinned.length))
      const isFile = fstatSync(opened.descriptor).isFile()
      await mkdir(isFile ? dirname(source) : source, { recursive: true, mode: 0o700 })
      if (isFile) await appendFile(source, '')
      // The mount must be private, or unmounting it would also unmount the volume's submounts.
      const bind = ['mount', '--no-canonicalize', '--rbind', '--make-rprivate']
      await runTool([...bind, '/proc/self/fd/3', source], { descriptors: [opened.descriptor] })
      pinned.push({ ...mount, source })
    }
    if (pinned.some(({ destination }) => destination === '/dev/shm')) return pinned
    return [...pinned, ...(await this.#pinSharedMemory(taskId, ipcNamespace))]
  }

  /** A runtime cannot bind `/proc/PID/root/dev/shm`, which is in another mount namespace. */
  async #pinSharedMemory(taskId: string, ipcNamespace: string): Promise<OciMount[]> {
    const [, pid] = /^\/proc\/(\d+)\//.exec(ipcNamespace) ?? []
    if (pid === undefined) return []
    const source = join(this.#directory, taskId, 'shm')
    await mkdir(source, { recursive: true, mode: 0o700 })
    await copyMount(Number(pid), '/dev/shm', source)
    const options = ['bind', 'rprivate', 'nosuid', 'noexec', 'nodev']
    return [{ destination: '/dev/shm', type: 'bind', source, options }]
  }

  /** Undoes {@link pin}, even if that was interrupted. Idempotent. */
  async release(taskId: string): Promise<void> {
    const directory = join(this.#directory, taskId)
    if (!existsSync(directory)) return
    for (const name of await readdir(directory)) {
      const path = join(directory, name)
      await this.#mounter.unmount(path)
      await (statSync(path).isFile() ? unlink(path) : rmdir(path))
    }
    await rmdir(directory)
  }
}
