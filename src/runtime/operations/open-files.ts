/**
 * Keeps a container's cgroup files open, because opening one costs twice as much as reading it. An
 * open file does not prevent the removal of its cgroup. Files under `/proc/PID/net/` must not be
 * kept open, since they would keep the network namespace alive.
 */
import { closeSync, openSync, readSync } from 'node:fs'
import { isUnreadable, numberAfter, readKernelFile } from './kernel-file.ts'

/** Enough for 250 containers with seven files each. Further files are opened for each read. */
const FILES_MAX = 1750
/** The share of the daemon's limit on open files that may be used, if that is lower. */
const FILE_LIMIT_SHARE = 1 / 8
/** A longer file is read without the buffer. */
const BUFFER_BYTES = 16 * 1024

/** The read buffer and the allowance of descriptors that all containers share. */
export class OpenFilePool {
  readonly buffer = Buffer.allocUnsafeSlow(BUFFER_BYTES)
  available: number

  constructor(size = defaultPoolSize()) {
    this.available = size
  }
}

function defaultPoolSize(): number {
  const limit = numberAfter(readKernelFile('/proc/self/limits'), 'Max open files') ?? 0
  return Math.min(FILES_MAX, Math.floor(limit * FILE_LIMIT_SHARE))
}

export class OpenFiles {
  readonly #pool: OpenFilePool
  readonly #descriptors = new Map<string, number>()
  #isClosed = false

  constructor(pool: OpenFilePool) {
    this.#pool = pool
  }

  /** Behaves like {@link readKernelFile}, also after `close`. */
  read(path: string | undefined): string {
    if (path === undefined) return ''
    const { buffer } = this.#pool
    try {
      const descriptor = this.#descriptors.get(path) ?? this.#maybeOpen(path)
      if (descriptor === undefined) return readKernelFile(path)
      // Reading from the start makes the kernel generate the content again.
      const length = readSync(descriptor, buffer, 0, buffer.length, 0)
      return length < buffer.length ? buffer.toString('latin1', 0, length) : readKernelFile(path)
    } catch (error) {
      if (isUnreadable(error)) return ''
      throw error
    }
  }

  close(): void {
    this.#isClosed = true
    for (const descriptor of this.#descriptors.values()) closeSync(descriptor)
    this.#pool.available += this.#descriptors.size
    this.#descriptors.clear()
  }

  #maybeOpen(path: string): number | undefined {
    if (this.#isClosed || this.#pool.available === 0) return undefined
    const descriptor = openSync(path, 'r')
    this.#pool.available -= 1
    this.#descriptors.set(path, descriptor)
    return descriptor
  }
}
