/**
 * Reserves memory for the daemon and the system, by limiting the parent cgroup of the containers.
 * The limit depends only on the machine's size, so daemons that share the parent agree on it, and
 * any other value is the operator's. systemd removes the limit at each reload, and it is set again.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreErrno } from '../../base/errors.ts'
import { memoryFiles, readCgroupMemory } from './cgroup-memory.ts'

export const MIB = 2 ** 20

/** The limit is set only while the containers use less than this part of it. */
const USED_SHARE_MAX = 0.95

/** Returns the memory that the containers of a machine may use together. */
export function containerLimitBytes(totalBytes: number): number {
  const reserveBytes = Math.min(192 * MIB + totalBytes / 50, totalBytes * 0.4, 4096 * MIB)
  return Math.floor((totalBytes - reserveBytes) / MIB) * MIB
}

export class MemoryReserve {
  readonly cgroup: string
  /** The limit at the previous update, which differs if the machine has been resized. */
  #limitBytes: number | undefined

  constructor(cgroup: string) {
    this.cgroup = cgroup
  }

  /** Sets the limit, unless the containers use more or the scheduler has promised them more. */
  async update(totalBytes: number, promisedBytes: number): Promise<void> {
    const wantedBytes = containerLimitBytes(totalBytes)
    if (wantedBytes !== this.#limitBytes) await this.remove()
    this.#limitBytes = wantedBytes
    if (promisedBytes > wantedBytes) return this.remove()
    const { limitBytes, usedBytes } = readCgroupMemory(this.cgroup)
    if (limitBytes === Infinity && usedBytes < wantedBytes * USED_SHARE_MAX)
      await this.#write(String(wantedBytes))
  }

  async remove(): Promise<void> {
    if (readCgroupMemory(this.cgroup).limitBytes === this.#limitBytes)
      await this.#write(memoryFiles(this.cgroup).noLimit)
  }

  /** The write blocks while the kernel drops cached pages. EBUSY means that the usage has grown. */
  async #write(limit: string): Promise<void> {
    const path = join(this.cgroup, memoryFiles(this.cgroup).limit)
    await writeFile(path, limit, { flag: 'r+' }).catch(ignoreErrno('EBUSY', 'ENOENT'))
  }
}
