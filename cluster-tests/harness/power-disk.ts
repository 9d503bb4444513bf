/**
 * A disk that can lose power: an ext4 file system on a loop device that discards unsynced writes,
 * as a real power failure would.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, rmSync, statSync, statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { until } from '../../scripts/daemon-process.ts'
import { growUntilFull } from './small-disk.ts'

/**
 * Calls `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH` from Perl, since Node has no ioctl.
 */
const SHUTDOWN_SCRIPT = `open my $disk, '<', $ARGV[0] or die $!; my $how = pack 'L', 2
; ioctl $disk, 0x8004587d, $how or die $!`

/** Mounted from construction to disposal. */
export class PowerDisk implements Disposable {
  /** The mount point. */
  readonly path: string
  readonly #directory: string
  /** Set between {@link switchOff} and {@link cutPower}. */
  isOff = false
  #isMounted = false

  /**
   * The backing file is sparse, so it only uses the space that is written. If `directory` has the
   * disk of an earlier run, that disk is mounted as it is.
   */
  constructor(
    sizeMib: number,
    directory = mkdtempSync(join(tmpdir(), 'skein-disk-')),
    fileSystem = 'ext4',
  ) {
    this.#directory = directory
    this.path = join(directory, 'mounted')
    if (!existsSync(this.path)) {
      mkdirSync(this.path, { recursive: true })
      execFileSync('truncate', ['--size', `${sizeMib}M`, this.#file])
      execFileSync(`mkfs.${fileSystem}`, ['-q', this.#file])
    }
    this.#mount()
  }

  get #file(): string {
    return join(this.#directory, 'disk')
  }

  get #ballast(): string {
    return join(this.path, 'ballast')
  }

  /** Makes every write fail from this moment on. {@link cutPower} then mounts the disk again. */
  switchOff(): void {
    this.#assertMounted()
    execFileSync('perl', ['-e', SHUTDOWN_SCRIPT, this.path])
    this.isOff = true
  }

  /** Discards unsynced writes and mounts the disk again. Kill every process that uses it first. */
  async cutPower(): Promise<void> {
    if (!this.isOff) this.switchOff()
    this.isOff = false
    this.#unmount()
    // The loop device stays busy until the last killed process has exited.
    await until('the disk to be free', () => {
      const devices = execFileSync('losetup', ['--associated', this.#file], { encoding: 'utf8' })
      return Promise.resolve(devices === '')
    })
    this.#mount()
  }

  /** Uses up all free space. */
  fill(): void {
    this.#assertMounted()
    // fallocate fails once the disk is full, and keeps what it has allocated until then.
    spawnSync('fallocate', ['--length', String(statSync(this.#file).size), this.#ballast])
    growUntilFull(this.#ballast)
  }

  /** Uses up the free space except for this much, which includes the file system's reserves. */
  leave(freeBytes: number): void {
    this.#assertMounted()
    this.free()
    const { bfree, bsize } = statfsSync(this.path)
    execFileSync('fallocate', ['--length', String(bfree * bsize - freeBytes), this.#ballast])
    this.sync()
  }

  free(): void {
    if (!existsSync(this.#ballast)) return
    rmSync(this.#ballast)
    this.sync()
  }

  sync(): void {
    execFileSync('sync', ['--file-system', this.path])
  }

  [Symbol.dispose](): void {
    if (this.#isMounted) this.#unmount()
    rmSync(this.#directory, { recursive: true })
  }

  /** After a power cut that failed halfway, the path belongs to the host's file system. */
  #assertMounted(): void {
    if (statSync(this.path).dev === statSync(this.#directory).dev) {
      throw new Error(`disk ${this.path}: not mounted, so the host's disk would be affected`)
    }
  }

  #unmount(): void {
    execFileSync('umount', ['--recursive', '--lazy', this.path])
    this.#isMounted = false
  }

  #mount(): void {
    execFileSync('mount', ['-o', 'loop', this.#file, this.path])
    this.#isMounted = true
  }
}
