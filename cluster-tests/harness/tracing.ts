/** Runs `skein trace` in the background, and inspects a daemon's eBPF objects. */
import { spawn, type ChildProcess } from 'node:child_process'
import { readFileSync, readdirSync } from 'node:fs'
import type { TraceRecord } from '../../src/features/trace/api-types.ts'
import { hasErrno } from '../../src/base/errors.ts'
import { SKEIN, until, type Daemon } from '../../scripts/daemon-process.ts'

export type RecordOf<T extends TraceRecord['Type']> = Extract<TraceRecord, { readonly Type: T }>

export class RunningTrace implements AsyncDisposable {
  stdout = ''
  stderr = ''
  /** Resolves to the exit code. */
  readonly exited: Promise<number | null>
  readonly #child: ChildProcess

  constructor(daemon: Daemon, ...args: readonly string[]) {
    const child = spawn(SKEIN, ['--host', `unix://${daemon.socket}`, 'trace', ...args])
    child.stdout.setEncoding('utf8').on('data', (text: string) => (this.stdout += text))
    child.stderr.setEncoding('utf8').on('data', (text: string) => (this.stderr += text))
    this.exited = new Promise((resolve) => child.once('close', resolve))
    this.#child = child
  }

  /** Returns the records of one type that a trace with `--json` has printed. */
  records<T extends TraceRecord['Type']>(type: T): RecordOf<T>[] {
    const lines = this.stdout.split('\n').slice(0, -1)
    const records = lines.map((line) => JSON.parse(line) as TraceRecord)
    return records.filter((record): record is RecordOf<T> => record.Type === type)
  }

  async until(description: string, isDone: () => boolean): Promise<void> {
    await until(description, () => Promise.resolve(isDone()), 10_000).catch((cause: unknown) => {
      throw new Error(`the trace printed:\n${this.stdout.slice(-4000)}${this.stderr}`, { cause })
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.exited
  }
}

/** Returns the `fdinfo` of each eBPF program, map and link that a daemon holds open. */
export function bpfDescriptors({ pid }: Daemon): readonly string[] {
  return readdirSync(`/proc/${pid}/fdinfo`).flatMap((fd) => {
    try {
      const info = readFileSync(`/proc/${pid}/fdinfo/${fd}`, 'utf8')
      return /^(?:prog|map|link)_id:/m.test(info) ? [info] : []
    } catch (error) {
      if (hasErrno(error, 'ENOENT')) return []
      throw error
    }
  })
}
