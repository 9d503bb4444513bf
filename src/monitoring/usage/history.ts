/**
 * A day of this node's resource usage, in ring buffers of a fixed size. There is one series for the
 * machine and one for each slot or standalone container, so a task that keeps restarting adds none.
 *
 * A point holds the sum of its samples, and is divided by the number of samples that the *node*
 * took in that time. A task that ran for half of the time therefore counts half, and the series of
 * a service's tasks can simply be added.
 */
import { figuresBetween } from '../../api/stats/figures.ts'
import { FIGURES, RESOLUTIONS } from '../../api/stats/ports.ts'
import type { Figures, HistoryQuery, NodeHistory } from '../../api/stats/ports.ts'
import type { NodeReading, Series } from '../../api/stats/ports.ts'

/**
 * Each series takes 5 kB, and all of them must fit into one mesh message. At the limit, a new
 * series replaces the one that stopped longest ago, or is left out if all are still running.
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

interface StoredSeries extends Series {
  lastMinute: number
}

export class UsageHistory {
  readonly #host = newSeries('', '')
  readonly #containers = new Map<string, StoredSeries>()
  /** For each position, the number of samples in it. */
  readonly #samples = new Uint8Array(POINTS)
  /** For each position, the number of the step that it holds. */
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
    const isSummed = ({ serviceId }: Series): boolean => by === 'service' && serviceId !== ''
    const groups = Map.groupBy(stored, (series) => (isSummed(series) ? series.serviceId : series))
    const series = [...groups.values()].flatMap((group) => {
      const [first] = group
      if (first === undefined) return []
      const values = this.#averages(group, ring, { firstStep, points })
      return [{ serviceId: first.serviceId, name: isSummed(first) ? '' : first.name, values }]
    })
    return { series, isComplete: by === 'node' || this.#isComplete }
  }

  #averages(
    group: readonly Series[],
    ring: Ring,
    { firstStep, points }: { readonly firstStep: number; readonly points: number },
  ): Float32Array {
    return Float32Array.from({ length: points * FIGURES.length }, (_, index) => {
      const step = firstStep + Math.floor(index / FIGURES.length)
      const position = ring.offset + (step % ring.points)
      if (step < 0 || this.#steps[position] !== step) return Number.NaN
      const cell = position * FIGURES.length + (index % FIGURES.length)
      const total = group.reduce((sum, { values }) => sum + (values[cell] ?? 0), 0)
      return total / (this.#samples[position] ?? 1)
    })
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

  /** Gives each running container a series if there is room, and removes expired series. */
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
      all.set(key, newSeries(serviceId, slot))
    }
    for (const [key, series] of all) if (running.has(key)) series.lastMinute = this.#minute
  }
}

function keyOf({ serviceId, slot }: NodeReading['containers'][number]): string {
  return `${serviceId}/${slot}`
}

function newSeries(serviceId: string, name: string): StoredSeries {
  return { serviceId, name, values: new Float32Array(POINTS * FIGURES.length), lastMinute: 0 }
}

function add({ values }: Series, positions: readonly number[], figures: Figures): void {
  for (const position of positions) {
    for (const [index, name] of FIGURES.entries()) {
      const cell = position * FIGURES.length + index
      values[cell] = (values[cell] ?? 0) + figures[name]
    }
  }
}
