/**
 * Observes the file writes of running processes from outside. strace attaches to them and counts
 * every system call that changes a file under a directory, and `/proc/PID/io` gives the bytes
 * written to the page cache. Writes through io_uring would bypass strace. libuv does not use it for
 * files, and `io_uring_enter` calls are counted in case anything does.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'

/** System calls that create, modify or sync files. */
const TRACED_SYSCALLS = [
  ...['write', 'writev', 'pwrite64', 'pwritev', 'pwritev2', 'copy_file_range', 'sendfile'],
  ...['fsync', 'fdatasync', 'sync', 'syncfs', 'sync_file_range', 'msync', 'io_uring_enter'],
  ...['truncate', 'ftruncate', 'fallocate', 'link', 'linkat', 'symlink', 'symlinkat'],
  ...['rename', 'renameat', 'renameat2', 'unlink', 'unlinkat', 'mkdir', 'mkdirat', 'rmdir'],
  ...['open', 'openat', 'creat'],
]
const OPEN_CALL = /^(?:open|openat)\(/
const CREATE_FLAGS = /O_CREAT|O_TRUNC/
/** Time for strace to attach to all threads. */
const ATTACH_MS = 2000
/** Maximum number of distinct calls in `details`. */
const DETAILS_MAX = 12

/** The file writes observed during a watch. */
export interface FileWrites {
  /** Number of calls that changed files under the directory. */
  readonly calls: number
  /** Number of those calls that were syncs. */
  readonly syncs: number
  /** Bytes that the processes wrote to block devices, in any directory. */
  readonly diskBytes: number
  /** The most frequent calls and their files. */
  readonly details: readonly string[]
}

/** Watches processes until `end` is called. */
export class FileWatch {
  readonly #pids: readonly number[]
  readonly #directory: string
  readonly #output: string
  readonly #strace: ChildProcess
  readonly #bytesBefore: number

  /**
   * Attaches strace to the processes. `output` is the path of strace's log, and must be outside
   * `directory`.
   * @throws if strace cannot attach
   */
  static async begin(
    pids: readonly number[],
    { directory, output }: { readonly directory: string; readonly output: string },
  ): Promise<FileWatch> {
    const args = ['-f', '-qq', '-y', '-s', '0', '-e', 'signal=none', '-o', output]
    args.push(
      '-e',
      `trace=${TRACED_SYSCALLS.join()}`,
      ...pids.flatMap((pid) => ['-p', String(pid)]),
    )
    const strace = spawn('strace', args, { stdio: ['ignore', 'ignore', 'inherit'] })
    await once(strace, 'spawn')
    await sleep(ATTACH_MS)
    if (strace.exitCode !== null) throw new Error('strace cannot attach')
    return new FileWatch(pids, { directory, output, strace })
  }

  private constructor(
    pids: readonly number[],
    options: { directory: string; output: string; strace: ChildProcess },
  ) {
    this.#pids = pids
    this.#directory = options.directory
    this.#output = options.output
    this.#strace = options.strace
    this.#bytesBefore = diskBytes(pids)
  }

  async end(): Promise<FileWrites> {
    const bytes = diskBytes(this.#pids) - this.#bytesBefore
    if (this.#strace.exitCode !== null) throw new Error('strace exited early')
    const exited = once(this.#strace, 'exit')
    this.#strace.kill('SIGINT')
    await exited
    const calls = readFileSync(this.#output, 'utf8')
      .split('\n')
      .flatMap((line) => this.#parseCall(line))
    const counts = new Map<string, number>()
    for (const call of calls) counts.set(call, (counts.get(call) ?? 0) + 1)
    const mostFrequent = [...counts].toSorted((a, b) => b[1] - a[1]).slice(0, DETAILS_MAX)
    return {
      calls: calls.length,
      syncs: calls.filter((call) => /^(?:fsync|fdatasync|sync)/.test(call)).length,
      diskBytes: bytes,
      details: mostFrequent.map(([call, count]) => `${count} × ${call}`),
    }
  }

  /**
   * Parses a line of strace output into a call and its file, or nothing if the call is irrelevant.
   */
  #parseCall(line: string): readonly string[] {
    const text = line.replace(/^\d+ +/, '')
    const name = /^(\w+)\(/.exec(text)?.[1]
    if (name === undefined || (OPEN_CALL.test(text) && !CREATE_FLAGS.test(text))) return []
    if (name === 'io_uring_enter' || name === 'sync') return [name]
    const start = text.indexOf(this.#directory)
    if (start === -1) return []
    return [`${name} ${text.slice(start + this.#directory.length).replace(/[>"].*$/, '')}`]
  }
}

/** Returns the total bytes that the processes have written to block devices. */
function diskBytes(pids: readonly number[]): number {
  const perProcess = pids.map((pid) => {
    const text = readFileSync(`/proc/${pid}/io`, 'utf8')
    return Number(/^write_bytes: (\d+)/m.exec(text)?.[1] ?? Number.NaN)
  })
  return perProcess.reduce((sum, bytes) => sum + bytes, 0)
}
