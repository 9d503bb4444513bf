/**
 * A day of this node's resource usage, in ring buffers of a fixed size. There is one series for the
 * machine and one for each slot or standalone container, so a task that keeps restarting adds none.
 *
 * A point holds the sum of its samples, and is divided by the number of samples that the *node*
 * took in that time. A task that ran for half of the time therefore counts half, and the series of
 * a service's tasks can simply be added.
 */
import { figuresBetween, mapTotals } from './figures.ts'
import { FIGURES, RESOLUTIONS, TOTALS } from './interfaces.ts'
import type { Figures, HistoryQuery, NodeHistory } from './interfaces.ts'
import type { NodeReading, Series } from './interfaces.ts'

/**
 * Each series takes 5 kB, and all of them must fit into one mesh message. At the limit, a new
 * series replaces the one that stopped longest ago, or is left out if all are still running.
 * @limit monitoring Replicas and containers in a node's usage history. Stopped ones are dropped
 * first.
 */
export const SERIES_MAX = 400

export const SAMPLE_INTERVAL_MS = 60_000

const DAY_MINUTES = 24 * 60
const POINTS = RESOLUTIONS.reduce((total, { points }) => total + points, 0)

/** The resolutions share one array per series. `offset` is the position of a ring's first point. */
const RINGS = RESOLUTIONS.map((resolution, index) => ({
  ...resolution,
  offset: RESOLUTIONS.slice(0, index).reduce((total, { points }) => total + points, 0),
}))

type Ring = (typeof RINGS)[number]

/** `values` holds the sums of the samples. */
interface StoredSeries extends Omit<Series, 'totals'> {
  readonly firstMinute: number
  lastMinute: number
}

export class UsageHistory {
  readonly #host = newSeries('', '', 0)
  readonly #containers = new Map<string, StoredSeries>()
  /** The number of samples at each position. */
  readonly #samples = new Uint8Array(POINTS)
  /** The number of the step that is stored at each position. */
  readonly #steps = new Int32Array(POINTS).fill(-1)
  #previous: NodeReading | undefined
  /** The monotonic time of the first reading, from which minutes are counted. */
  #originMs = 0
  #minute = 0
  #isComplete = true

  /** Adds the usage since the previous reading. */
  record(reading: NodeReading): void {
    const previous = this.#previous
    this.#previous = reading
    if (previous === undefined) {
      this.#originMs = reading.atMs
      return
    }
    this.#minute = Math.max(0, Math.round((reading.atMs - this.#originMs) / SAMPLE_INTERVAL_MS) - 1)
    const positions = RINGS.map((ring) => this.#countSample(ring))
    const elapsedMs = reading.atMs - previous.atMs
    if (reading.host !== undefined) {
      this.#host.lastMinute = this.#minute
      add(this.#host, positions, figuresBetween(previous.host, reading.host, elapsedMs))
    }
    const before = new Map(previous.containers.map((container) => [container.id, container]))
    this.#updateSeries(reading)
    for (const container of reading.containers) {
      const series = this.#containers.get(keyOf(container))
      if (series === undefined) continue
      add(series, positions, figuresBetween(before.get(container.id), container, elapsedMs))
    }
  }

  /** Returns the latest points. The last one may cover less than a full step. */
  query({ by, stepMinutes, points, serviceIds }: HistoryQuery): NodeHistory {
    const ring = RINGS.find((candidate) => candidate.stepMinutes === stepMinutes)
    if (ring === undefined) return { series: [], isComplete: false }
    const firstStep = Math.floor(this.#minute / stepMinutes) - points + 1
    const stored =
      by === 'node'
        ? [this.#host]
        : [...this.#containers.values()]
            .filter(({ lastMinute }) => lastMinute >= firstStep * stepMinutes)
            .filter(({ serviceId }) => serviceIds?.includes(serviceId) ?? true)
    const isSummed = ({ serviceId }: StoredSeries): boolean => by === 'service' && serviceId !== ''
    const groups = Map.groupBy(stored, (series) => (isSummed(series) ? series.serviceId : series))
    const series = [...groups.values()].flatMap((group) => {
      const [first] = group
      if (first === undefined) return []
      const name = isSummed(first) ? '' : first.name
      return [
        { serviceId: first.serviceId, name, ...this.#combine(group, ring, { firstStep, points }) },
      ]
    })
    return { series, isComplete: by === 'node' || this.#isComplete }
  }

  /** Adds up a group of series. It has no points before the first began or after the last ended. */
  #combine(
    group: readonly StoredSeries[],
    ring: Ring,
    { firstStep, points }: { readonly firstStep: number; readonly points: number },
  ): Pick<Series, 'values' | 'totals'> {
    const values = new Float32Array(points * FIGURES.length).fill(Number.NaN)
    const sums = FIGURES.map(() => 0)
    const stepOf = (minute: number): number => Math.floor(minute / ring.stepMinutes)
    const from = Math.min(...group.map(({ firstMinute }) => stepOf(firstMinute)))
    const to = Math.max(...group.map(({ lastMinute }) => stepOf(lastMinute)))
    for (let step = Math.max(from, firstStep); step <= to; step++) {
      const position = ring.offset + (step % ring.points)
      if (this.#steps[position] !== step) continue
      for (const column of FIGURES.keys()) {
        const cell = position * FIGURES.length + column
        const sum = group.reduce((total, series) => total + (series.values[cell] ?? 0), 0)
        values[(step - firstStep) * FIGURES.length + column] = sum / (this.#samples[position] ?? 1)
        sums[column] = (sums[column] ?? 0) + sum
      }
    }
    const seconds = SAMPLE_INTERVAL_MS / 1000
    return {
      values,
      totals: mapTotals((name) => (sums[FIGURES.indexOf(TOTALS[name])] ?? 0) * seconds),
    }
  }

  /** Returns the ring's position for the current minute, after clearing what it held before. */
  #countSample({ stepMinutes, points, offset }: Ring): number {
    const step = Math.floor(this.#minute / stepMinutes)
    const position = offset + (step % points)
    if (this.#steps[position] !== step) {
      this.#steps[position] = step
      this.#samples[position] = 0
      for (const { values } of [this.#host, ...this.#containers.values()]) {
        values.fill(0, position * FIGURES.length, (position + 1) * FIGURES.length)
      }
    }
    this.#samples[position] = (this.#samples[position] ?? 0) + 1
    return position
  }

  /** Gives each running container a series if the limit allows, and removes expired series. */
  #updateSeries({ containers }: NodeReading): void {
    const all = this.#containers
    const running = new Map(containers.map((container) => [keyOf(container), container]))
    const added = [...running].filter(([key]) => !all.has(key))
    const stopped = [...all]
      .filter(([key]) => !running.has(key))
      .toSorted(([, a], [, b]) => a.lastMinute - b.lastMinute)
    for (const [key, { lastMinute }] of stopped) {
      const isExpired = this.#minute - lastMinute >= DAY_MINUTES
      if (isExpired || all.size + added.length > SERIES_MAX) all.delete(key)
    }
    this.#isComplete = all.size + added.length <= SERIES_MAX
    for (const [key, { serviceId, slot }] of added.slice(0, SERIES_MAX - all.size)) {
      all.set(key, newSeries(serviceId, slot, this.#minute))
    }
    for (const [key, series] of all) if (running.has(key)) series.lastMinute = this.#minute
  }
}

function keyOf({ serviceId, slot }: NodeReading['containers'][number]): string {
  return `${serviceId}/${slot}`
}

function newSeries(serviceId: string, name: string, firstMinute: number): StoredSeries {
  const values = new Float32Array(POINTS * FIGURES.length)
  return { serviceId, name, values, firstMinute, lastMinute: firstMinute }
}

function add({ values }: StoredSeries, positions: readonly number[], figures: Figures): void {
  for (const position of positions) {
    for (const [index, name] of FIGURES.entries()) {
      const cell = position * FIGURES.length + index
      values[cell] = (values[cell] ?? 0) + figures[name]
    }
  }
}
