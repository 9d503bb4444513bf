/**
 * Judges each volume that the pair sets aside by what the clients did. Reporting a kept volume does
 * not excuse the loss of its rows: the branch that stayed in service must not be the less used one.
 */
import type { Machine } from '../harness/machine.ts'
import { describeRows, type Rows } from './rows.ts'

/** A branch was clearly used more if it has this many times the other's rows, plus the margin. */
const USE_FACTOR = 2
const USE_MARGIN_ROWS = 10
/** A node that loses its power cannot have stored the figures for its last moments. */
const UNRECORDED_MS = 5_000

/** When a client received each acknowledgement that only one of two branches has. */
export interface Meeting {
  readonly lostMs: readonly number[]
  readonly wonMs: readonly number[]
  /** When the loser last learned of a new turn, which is no earlier than the decision. */
  readonly turnMs: number
}

/** Describes the wrong choice, if the loser had clearly been used more when the two met. */
export function wrongChoice({ lostMs, wonMs, turnMs }: Meeting): string | undefined {
  const lastMs = Math.max(...lostMs)
  const metMs = Math.max(lastMs, turnMs)
  const lost = lostMs.filter((atMs) => atMs < lastMs - UNRECORDED_MS).length
  const won = wonMs.filter((atMs) => atMs <= metMs).length
  if (lost <= USE_FACTOR * won + USE_MARGIN_ROWS) return undefined
  return `a branch with ${lostMs.length} new rows lost to one with ${won}`
}

export class Branches {
  /** The number of kept volumes whose rows left the service. */
  count = 0
  readonly #rows: Rows
  readonly #machines: readonly Machine[]
  readonly #judged = new Set<string>()
  readonly #turns = new Map<Machine, { readonly turn: string; readonly sinceMs: number }>()

  constructor(machines: readonly Machine[], rows: Rows) {
    this.#machines = machines
    this.#rows = rows
  }

  onTurn(machine: Machine, turn: string): void {
    if (this.#turns.get(machine)?.turn === turn) return
    this.#turns.set(machine, { turn, sinceMs: performance.now() })
  }

  /** Returns the wrong choices among the volumes that were set aside since the last call. */
  judge(): string[] {
    return this.#machines.flatMap((machine) =>
      this.#rows.keptVolumes(machine).flatMap((volume) => this.#judge(machine, volume) ?? []),
    )
  }

  #judge(loser: Machine, volume: string): string | undefined {
    const rows = this.#rows
    const subject = `${volume} on ${loser.name}`
    if (this.#judged.has(subject)) return undefined
    this.#judged.add(subject)
    const kept = rows.on(loser, volume)
    const others = this.#machines.filter((machine) => machine !== loser)
    const live = new Set(others.flatMap((machine) => [...rows.on(machine)]))
    const lost = rows.expected().intersection(kept).difference(live)
    if (lost.size === 0) return undefined
    this.count += 1
    const choice = wrongChoice({
      lostMs: rows.timesOf(lost),
      wonMs: rows.timesOf(live.difference(kept)),
      turnMs: this.#turns.get(loser)?.sinceMs ?? Infinity,
    })
    return choice && `${choice}: ${subject} has ${describeRows(lost)}`
  }
}
