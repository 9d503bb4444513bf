/**
 * A runtime sets up a remapped container as the container's root user, who cannot enter the data
 * directory. The container's root and mounts are therefore also mounted in a staging directory, a
 * small tmpfs that only that user's group can enter, and only until the container has started.
 *
 * Volumes and layers are mounted here, so nothing in it is ever deleted recursively.
 */
import { chmodSync, existsSync } from 'node:fs'
import { chmod, chown, mkdir, rmdir, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Mounter } from '../../host/mount.ts'
import { stagingPath } from '../shared/id-mapping.ts'
import { bindMount, type BindRequest } from './kernel-calls.ts'

export class Staging {
  readonly path: string
  #count = 0

  constructor(taskDirectory: string) {
    this.path = stagingPath(taskDirectory)
  }

  async create(mounter: Mounter): Promise<void> {
    await mkdir(this.path, { recursive: true, mode: 0o700 })
    await chmod(dirname(this.path), 0o711)
    const options = 'mode=700,size=64k'
    await mounter.mount({ source: 'tmpfs', target: this.path, type: 'tmpfs', options })
  }

  /** Returns an unused path. */
  nextPath(): string {
    this.#count += 1
    return join(this.path, String(this.#count))
  }

  /** Mounts a file or directory here, and returns its path. */
  async bind(request: Omit<BindRequest, 'target'>): Promise<string> {
    const target = this.nextPath()
    if ((await stat(request.source)).isDirectory()) await mkdir(target)
    else await writeFile(target, '')
    bindMount({ ...request, target })
    return target
  }

  /** Lets the host group `gid` reach the mounts. */
  async open(gid: number): Promise<void> {
    await chown(this.path, 0, gid)
    await chmod(this.path, 0o710)
  }

  /** Locks out other remapped containers, which have the same IDs and may have mounted /run. */
  close(): void {
    // The task may have exited and been released already.
    if (existsSync(this.path)) chmodSync(this.path, 0o700)
  }

  /** Detaches the directory with all of its mounts. Idempotent. */
  async remove(mounter: Mounter): Promise<void> {
    if (!existsSync(this.path)) return
    await mounter.unmount(this.path)
    await rmdir(this.path)
  }
}
