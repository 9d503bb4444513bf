/**
 * Sends HTTP requests from a namespace. Starting a process is slow under emulation, so a single
 * `curl` sends many requests, each on a new connection.
 */
import { spawn, type ChildProcessByStdio } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { TestHosts } from '../harness/hosts.ts'

/** Request timeout. A loaded emulated machine can take seconds to respond. */
const REQUEST_TIMEOUT_SECONDS = 15
/** The rate of each load generator. */
const REQUESTS_PER_SECOND = 3
const LOAD_REQUEST_COUNT = 1_000_000

/** The results of a series of requests. */
export interface RequestResults {
  /** Number of times that each response was received. */
  readonly responses: ReadonlyMap<string, number>
  readonly sent: number
  readonly failed: number
  /** The failures in order, each with its time since the first request. */
  readonly failures: readonly string[]
  /** Time between the first and the last failure. */
  readonly failingMs: number
  readonly slowestMs: number
}

interface RequestOptions {
  /** Source address. */
  readonly from?: string
  /** Defaults to {@link REQUEST_TIMEOUT_SECONDS}. */
  readonly timeoutSeconds?: number
  /** Source port. */
  readonly port?: number
}

/** Requests `url` from a namespace `times` times in sequence. */
export async function sendRequests(
  namespace: string,
  url: string,
  times: number,
  options: RequestOptions = {},
): Promise<RequestResults> {
  const recorder = new CurlRecorder(curl(namespace, [...curlFlags(options), `${url}?[1-${times}]`]))
  return recorder.end()
}

/** Sends requests until it is stopped. */
export function startLoad(
  namespace: string,
  url: string,
  options: RequestOptions = {},
): { stop(): Promise<RequestResults> } {
  const rate = ['--rate', `${REQUESTS_PER_SECOND}/s`]
  const child = curl(namespace, [
    ...rate,
    ...curlFlags(options),
    `${url}?[1-${LOAD_REQUEST_COUNT}]`,
  ])
  const recorder = new CurlRecorder(child)
  return {
    stop() {
      child.kill('SIGTERM')
      return recorder.end()
    },
  }
}

/** A request with an endless streaming response. */
export class Stream {
  readonly #child: ChildProcessByStdio<null, Readable, null>
  #lines = 0

  constructor(namespace: string, url: string) {
    this.#child = curl(namespace, [url])
    createInterface(this.#child.stdout).on('line', () => {
      this.#lines += 1
    })
  }

  /** Number of lines received so far. */
  get lines(): number {
    return this.#lines
  }

  get isOpen(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null
  }

  close(): void {
    this.#child.kill('SIGTERM')
  }
}

function curlFlags({
  from,
  timeoutSeconds = REQUEST_TIMEOUT_SECONDS,
  port,
}: RequestOptions): string[] {
  const format = String.raw`status %{exitcode} %{http_code} %{time_total}\n`
  const source = from === undefined ? [] : ['--interface', from]
  if (port !== undefined) source.push('--local-port', String(port))
  return ['-m', String(timeoutSeconds), '-H', 'Connection: close', '-w', format, ...source]
}

function curl(
  namespace: string,
  args: readonly string[],
): ChildProcessByStdio<null, Readable, null> {
  const command = [...TestHosts.inside(namespace).slice(1), 'curl', '-sN', ...args]
  return spawn('nsenter', command, { stdio: ['ignore', 'pipe', 'ignore'] })
}

/** Parses the output of a `curl` that was started with {@link curlFlags}. */
class CurlRecorder {
  readonly #responses = new Map<string, number>()
  readonly #failuresMs: number[] = []
  readonly #failures: string[] = []
  readonly #startedMs = performance.now()
  readonly #exited: Promise<unknown>
  #response = ''
  #sent = 0
  #slowestMs = 0

  constructor(child: ChildProcessByStdio<null, Readable, null>) {
    const lines = createInterface(child.stdout)
    lines.on('line', (line) => this.#read(line))
    this.#exited = Promise.all([once(child, 'exit'), once(lines, 'close')])
  }

  async end(): Promise<RequestResults> {
    await this.#exited
    const failures = this.#failuresMs
    return {
      responses: this.#responses,
      sent: this.#sent,
      failed: failures.length,
      failures: this.#failures,
      failingMs: Math.round((failures.at(-1) ?? 0) - (failures[0] ?? 0)),
      slowestMs: Math.round(this.#slowestMs),
    }
  }

  #fail(reason: string): void {
    const nowMs = performance.now()
    this.#failuresMs.push(nowMs)
    this.#failures.push(`after ${Math.round(nowMs - this.#startedMs)} ms: ${reason}`)
  }

  #read(line: string): void {
    const status = /^status (\d+) (\d+) ([\d.]+)$/.exec(line)
    if (status === null) {
      this.#response = line.trim()
      return
    }
    const [, exit, code, seconds] = status
    this.#sent += 1
    this.#slowestMs = Math.max(this.#slowestMs, Number(seconds) * 1_000)
    if (exit === '0' && code === '200') {
      this.#responses.set(this.#response, (this.#responses.get(this.#response) ?? 0) + 1)
    } else this.#fail(`curl ${exit}, status ${code}, ${seconds} s`)
    this.#response = ''
  }
}
