/** A small tmpfs that a test can fill completely. */
import { execFileSync } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, rmSync, rmdirSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const BALLAST_CHUNK_BYTES = 64 * 1024
const SMALLEST_CHUNK_BYTES = 256

/**
 * Waits up to 30 s for the disk to be free, because a `sync` can outlast the daemon or container
 * that it ran for. The last attempt reports the error.
 */
const UNMOUNT_SCRIPT = `
  for _ in $(seq 300); do umount "$1" 2> /dev/null && exit; sleep 0.1; done
  umount "$1"`

/** Mounted from construction to disposal. */
export class SmallDisk implements Disposable {
  /** The mount point. */
  readonly path: string
  readonly #ballast: string

  constructor(sizeMib: number) {
    this.path = mkdtempSync(join(tmpdir(), 'skein-disk-'))
    this.#ballast = join(this.path, 'ballast')
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${sizeMib}m,mode=755`, 'tmpfs', this.path])
  }

  /** Uses up all free space. */
  fill(): void {
    growUntilFull(this.#ballast)
  }

  free(): void {
    rmSync(this.#ballast, { force: true })
  }

  [Symbol.dispose](): void {
    execFileSync('sh', ['-c', UNMOUNT_SCRIPT, 'sh', this.path])
    rmdirSync(this.path)
  }
}

/** Appends to a file until its disk is full. */
export function growUntilFull(path: string): void {
  const file = openSync(path, 'a')
  try {
    let size = BALLAST_CHUNK_BYTES
    while (size >= SMALLEST_CHUNK_BYTES) {
      if (!tryWrite(file, Buffer.alloc(size, 1))) size /= 2
    }
  } finally {
    closeSync(file)
  }
}

function tryWrite(file: number, bytes: Buffer): boolean {
  try {
    return writeSync(file, bytes) === bytes.length
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOSPC') return false
    throw error
  }
}
