/** Generates load for a fixed time by running `wrk` in the client namespace. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

const run = promisify(execFile)

/** Whether connections are reused or opened for each request. */
export type LoadKind = 'keep-alive' | 'new connections'

interface Load {
  /** Path of the client namespace. */
  readonly netns: string
  readonly url: string
  readonly kind: LoadKind
  readonly connections: number
  readonly seconds: number
}

export interface LoadResult {
  readonly perSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
}

const UNIT_MS: Readonly<Record<string, number>> = { us: 0.001, ms: 1, s: 1_000 }

/**
 * Sends requests for `load.seconds`.
 * @throws if any request fails
 */
export async function sendLoad(load: Load): Promise<LoadResult> {
  const header = load.kind === 'keep-alive' ? [] : ['-H', 'Connection: close']
  const { stdout } = await run('nsenter', [
    ...[`--net=${load.netns}`, 'wrk', '--latency', '-t1'],
    ...[`-c${load.connections}`, `-d${load.seconds}s`],
    ...header,
    load.url,
  ])
  const hasFailures = stdout.includes('Socket errors') || stdout.includes('Non-2xx')
  if (hasFailures) throw new Error(`${load.kind} to ${load.url}: ${stdout}`)
  return {
    perSecond: Number(matchOrThrow(stdout, /Requests\/sec:\s+([\d.]+)/)[1]),
    p50Ms: parsePercentileMs(stdout, 50),
    p99Ms: parsePercentileMs(stdout, 99),
  }
}

function parsePercentileMs(text: string, percent: number): number {
  const [, value, unit = ''] = matchOrThrow(text, new RegExp(`${percent}%\\s+([\\d.]+)(us|ms|s)`))
  return Number(value) * (UNIT_MS[unit] ?? NaN)
}

function matchOrThrow(text: string, pattern: RegExp): RegExpExecArray {
  const match = pattern.exec(text)
  if (match === null) throw new Error(`wrk: output does not match ${pattern.source}: ${text}`)
  return match
}
