/** Helpers for adding the actions of a scenario, relative to its start time. */
import type { Rng } from './rng.ts'
import { electionMs, type Plan } from './plan.ts'
import { NODE_INDEX_RANGE } from './schedule.ts'
import type { Action, Change, Shape, Target } from './scenarios/actions.ts'

/** Generates the actions for one occurrence of a scenario. */
export type ScenarioGenerator = (builder: ScenarioBuilder) => void

/** Builds one occurrence of a scenario. Offsets and lengths are in election timeouts. */
export class ScenarioBuilder {
  readonly rng: Rng
  readonly electionTimeoutMs: number
  readonly #plan: Plan
  readonly #actions: Action[]
  readonly #at: number

  constructor(
    rng: Rng,
    plan: Plan,
    { at, actions }: { readonly at: number; readonly actions: Action[] },
  ) {
    this.rng = rng
    this.electionTimeoutMs = electionMs(plan)
    this.#plan = plan
    this.#at = at
    this.#actions = actions
  }

  randomNode(): number {
    return this.rng.integer(0, NODE_INDEX_RANGE - 1)
  }

  /** Mean delay of a message, in election timeouts. */
  get delay(): number {
    const { minDelayMs, meanDelayMs } = this.#plan.network
    return (minDelayMs + meanDelayMs) / this.electionTimeoutMs
  }

  atMs(offset: number): number {
    return (this.#at + offset) * this.electionTimeoutMs
  }

  add(action: Action): void {
    this.#actions.push(action)
  }

  write(offset: number, target: Target, count: number): void {
    const { keys, padding } = this.#plan
    const key = this.rng.integer(1, keys)
    const swap = this.rng.chance(0.3)
    this.add({ atMs: this.atMs(offset), type: 'write', target, key, count, swap, padding })
  }

  read(offset: number, target: Target): void {
    this.add({
      atMs: this.atMs(offset),
      type: 'read',
      target,
      key: this.rng.integer(1, this.#plan.keys),
    })
  }

  crash(offset: number, target: Target, length: number): void {
    this.add({
      atMs: this.atMs(offset),
      type: 'crash',
      target,
      durationMs: length * this.electionTimeoutMs,
    })
  }

  change(offset: number, change: Change): void {
    this.add({ atMs: this.atMs(offset), type: 'member', change, target: this.randomNode() })
  }

  randomKey(): number {
    return this.rng.integer(1, this.#plan.keys)
  }

  get voters(): number {
    return this.#plan.voters
  }

  isolate(offset: number, target: Target, length: number): void {
    const durationMs = length * this.electionTimeoutMs
    this.add({
      atMs: this.atMs(offset),
      type: 'partition',
      shape: 'isolate',
      target,
      sideMask: 0,
      durationMs,
    })
  }

  partition(
    offset: number,
    options: { shape: Shape; target: Target; sideMask: number },
    length: number,
  ): void {
    this.add({
      atMs: this.atMs(offset),
      type: 'partition',
      ...options,
      durationMs: length * this.electionTimeoutMs,
    })
  }

  /** Drops messages that carry entries to the nodes in `nodeMask`, but not votes or heartbeats. */
  blackHole(offset: number, nodeMask: number, length: number): void {
    const [atMs, durationMs] = [this.atMs(offset), length * this.electionTimeoutMs]
    this.add({ atMs, type: 'lossy', nodeMask, loss: 0, blackHole: true, durationMs })
  }

  slowDisk(offset: number, target: Target, meanWriteTime: number, length: number): void {
    const { electionTimeoutMs } = this
    const [meanMs, durationMs] = [meanWriteTime * electionTimeoutMs, length * electionTimeoutMs]
    this.add({ atMs: this.atMs(offset), type: 'slowDisk', target, meanMs, durationMs })
  }
}
