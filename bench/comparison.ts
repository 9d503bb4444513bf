/** Command-line options and result tables for the benchmarks that compare Skein with Docker. */
import { resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { SKEIN } from '../scripts/daemon-process.ts'
import type { PeerName } from './peer.ts'
import { markdownTable, formatRange, summarise } from './statistics.ts'

interface ComparisonOptions<K extends string> {
  readonly peers: readonly PeerName[]
  /** Path of the Skein program to measure. */
  readonly program: string
  /** Returns all values of an option. */
  readonly numbers: (name: K) => readonly number[]
  /** Returns the first value of an option. */
  readonly count: (name: K) => number
}

/**
 * Parses `--peers skein,docker`, `--program FILE` and the options named in `defaults`, each of
 * which takes a list of positive integers, such as `--tasks 1,10`.
 * @throws on an unknown option or an invalid value
 */
export function parseComparisonOptions<K extends string>(
  defaults: Readonly<Record<K, string>>,
): ComparisonOptions<K> {
  const allDefaults: Readonly<Record<string, string>> = {
    peers: 'skein,docker',
    program: SKEIN,
    ...defaults,
  }
  const options = Object.fromEntries(
    Object.entries(allDefaults).map(([name, text]) => [
      name,
      { type: 'string', default: text } as const,
    ]),
  )
  const { values } = parseArgs({ options })
  const textOf = (name: string): string => String(values[name])
  const numbers = (name: K): readonly number[] => textOf(name).split(',').map(parsePositiveInteger)
  return {
    peers: textOf('peers').split(',').map(parsePeerName),
    program: resolve(textOf('program')),
    numbers,
    count: (name) => numbers(name)[0] ?? 1,
  }
}

function parsePeerName(name: string): PeerName {
  if (name !== 'skein' && name !== 'docker')
    throw new Error(`peer must be skein or docker, got "${name}"`)
  return name
}

function parsePositiveInteger(text: string): number {
  const value = Number(text)
  if (!Number.isInteger(value) || value < 1) throw new Error(`"${text}" is not a positive integer`)
  return value
}

/** Measurements, grouped by label and then by peer. */
export class Results {
  readonly #values = new Map<string, Map<PeerName, number[]>>()

  add(label: string, peer: PeerName, value: number): void {
    const byPeer = this.#values.get(label) ?? new Map<PeerName, number[]>()
    this.#values.set(label, byPeer)
    byPeer.set(peer, [...(byPeer.get(peer) ?? []), value])
  }

  /**
   * Renders a table of medians and ranges, with all values divided by `divisor`. If both peers were
   * measured, it adds the ratio of Skein's median to Docker's.
   */
  table(peers: readonly PeerName[], { divisor = 1, unit = '' } = {}): string {
    const hasBothPeers = peers.includes('skein') && peers.includes('docker')
    const heading = [
      '',
      ...peers.map((peer) => `${peer}: median (min–max)`),
      ...(hasBothPeers ? ['ratio'] : []),
    ]
    const rows = [...this.#values].map(([label, byPeer]) => {
      const summaryOf = (peer: PeerName): ReturnType<typeof summarise> =>
        summarise(byPeer.get(peer) ?? [])
      const cells = peers.map((peer) => formatRange(summaryOf(peer), divisor, unit))
      if (!hasBothPeers) return [label, ...cells]
      const [ours, theirs] = [summaryOf('skein').median, summaryOf('docker').median]
      return [label, ...cells, theirs === 0 ? '–' : `${(ours / theirs).toFixed(2)}×`]
    })
    return markdownTable([heading, ...rows])
  }
}
