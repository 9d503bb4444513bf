/** Helpers for adding the actions of a scenario, relative to its start time. */
import type { Dice } from './dice.ts'
import { electionMs, type Plan } from './plan.ts'
import { NODE_NUMBERS } from './schedule.ts'
import type { Action, Change, Shape, Who } from './scenarios/actions.ts'

/** Generates the actions for one occurrence of a scenario. */
export type Episode = (episode: EpisodeBuilder) => void

/** Builds one occurrence of a scenario. Offsets and lengths are in election timeouts. */
export class EpisodeBuilder {
  readonly dice: Dice
  readonly unitMs: number
  readonly #plan: Plan
  readonly #added: Action[]
  readonly #at: number

  constructor(
    dice: Dice,
    plan: Plan,
    { at, added }: { readonly at: number; readonly added: Action[] },
  ) {
    this.dice = dice
    this.unitMs = electionMs(plan)
    this.#plan = plan
    this.#at = at
    this.#added = added
  }

  anyNode(): number {
    return this.dice.integer(0, NODE_NUMBERS - 1)
  }

  /** Mean delay of a message, in election timeouts. */
  get delay(): number {
    const { minDelayMs, meanDelayMs } = this.#plan.network
    return (minDelayMs + meanDelayMs) / this.unitMs
  }

  atMs(after: number): number {
    return (this.#at + after) * this.unitMs
  }

  add(action: Action): void {
    this.#added.push(action)
  }

  write(after: number, who: Who, count: number): void {
    const { keys, padding } = this.#plan
    const key = this.dice.integer(1, keys)
    const swap = this.dice.chance(0.3)
    this.add({ atMs: this.atMs(after), type: 'write', who, key, count, swap, padding })
  }

  read(after: number, who: Who): void {
    this.add({
      atMs: this.atMs(after),
      type: 'read',
      who,
      key: this.dice.integer(1, this.#plan.keys),
    })
  }

  crash(after: number, who: Who, length: number): void {
    this.add({ atMs: this.atMs(after), type: 'crash', who, forMs: length * this.unitMs })
  }

  change(after: number, change: Change): void {
    this.add({ atMs: this.atMs(after), type: 'member', change, who: this.anyNode() })
  }

  /** Picks a random key. */
  key(): number {
    return this.dice.integer(1, this.#plan.keys)
  }

  get voters(): number {
    return this.#plan.voters
  }

  isolate(after: number, who: Who, length: number): void {
    const forMs = length * this.unitMs
    this.add({ atMs: this.atMs(after), type: 'partition', shape: 'isolate', who, sides: 0, forMs })
  }

  partition(after: number, cut: { shape: Shape; who: Who; sides: number }, length: number): void {
    this.add({ atMs: this.atMs(after), type: 'partition', ...cut, forMs: length * this.unitMs })
  }

  /** Drops messages that carry entries to the nodes in `nodeMask`, but not votes or heartbeats. */
  blackHole(after: number, machines: number, length: number): void {
    const [atMs, forMs] = [this.atMs(after), length * this.unitMs]
    this.add({ atMs, type: 'storm', machines, loss: 0, blackHole: true, forMs })
  }

  slowDisk(after: number, who: Who, mean: number, length: number): void {
    const { unitMs } = this
    const [meanMs, forMs] = [mean * unitMs, length * unitMs]
    this.add({ atMs: this.atMs(after), type: 'slowDisk', who, meanMs, forMs })
  }
}
