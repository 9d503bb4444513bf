/** Computes the figures that `skein stats` shows. */
import { FIGURES, TOTALS, type Figures, type Totals, type UsageCounters } from './interfaces.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

const ZERO: UsageCounters = {
  cpuNs: 0,
  receivedBytes: 0,
  sentBytes: 0,
  readBytes: 0,
  writtenBytes: 0,
}

/**
 * Returns the usage between two readings. A container that started between them is counted from
 * zero. The rates are zero if the earlier reading is missing for another reason.
 */
export function figuresBetween(
  earlier: UsageCounters | undefined,
  after: UsageCounters & { readonly memoryBytes: number; readonly ageMs?: number | undefined },
  elapsedMs: number,
): Figures {
  const before = (after.ageMs ?? Infinity) < elapsedMs ? ZERO : earlier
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

/** Computes each total. */
export function mapTotals(compute: (name: keyof Totals) => number): Totals {
  const names = Object.keys(TOTALS) as (keyof Totals)[]
  return Object.fromEntries(names.map((name) => [name, compute(name)])) as Totals
}

/** Rounds a percentage to two decimals, and bytes to a whole number. */
export function roundFigure(name: keyof Figures, value: number): number {
  return name === 'CPUPercent' ? Math.round(value * 100) / 100 : Math.round(value)
}
