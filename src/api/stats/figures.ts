/** Computes the figures that `skein stats` shows. */
import { FIGURES } from './ports.ts'
import type { Figures, UsageCounters } from './ports.ts'

const NS_PER_MS = 1e6

/**
 * Returns the usage between two readings. The rates are zero if there is no earlier reading, or if
 * a restart has reset the counters since then.
 */
export function figuresBetween(
  before: UsageCounters | undefined,
  after: UsageCounters & { readonly memoryBytes: number },
  elapsedMs: number,
): Figures {
  const perMs = (counter: keyof UsageCounters): number =>
    before === undefined || elapsedMs <= 0
      ? 0
      : Math.max(0, after[counter] - before[counter]) / elapsedMs
  return {
    CPUPercent: (perMs('cpuNs') / NS_PER_MS) * 100,
    MemoryBytes: after.memoryBytes,
    ReceivedBytesPerSecond: perMs('receivedBytes') * 1000,
    SentBytesPerSecond: perMs('sentBytes') * 1000,
    ReadBytesPerSecond: perMs('readBytes') * 1000,
    WrittenBytesPerSecond: perMs('writtenBytes') * 1000,
  }
}

/** Computes a value for each figure. */
export function mapFigures<T>(compute: (name: keyof Figures) => T): Record<keyof Figures, T> {
  const entries = FIGURES.map((name) => [name, compute(name)])
  return Object.fromEntries(entries) as Record<keyof Figures, T>
}

/** Rounds a percentage to two decimals, and bytes to a whole number. */
export function roundFigure(name: keyof Figures, value: number): number {
  return name === 'CPUPercent' ? Math.round(value * 100) / 100 : Math.round(value)
}
