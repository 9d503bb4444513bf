/** Checks the invariants that must hold at all times, even during faults. */
import type { Problem } from '../../src/api/problems/problem.ts'
import { skippedGates } from './combined/gated-stack.ts'
import { escapedCanaries, movedSlots } from './combined/till.ts'
import { checkTasks, compareWithReality, overlaps, unexpectedExits } from './invariants.ts'
import type { Machine } from '../harness/machine.ts'
import { Violation, requireNone } from './violations.ts'
import { KIOSK, SHOP } from './workloads.ts'
import type { World } from './world.ts'

/** How long a green status may lag behind a fault. A lost node is marked down after 10 s. */
const DETECTION_MS = 30_000

export function isUnintended({ Intended }: Problem): boolean {
  return Intended !== true
}

export function checkSafety(world: World): void {
  requireNone('no daemon exits by itself', unexpectedExits(world))
  requireNone('"single" never overlaps', overlaps(world))
  const { starts } = world.startLog
  for (const stack of [SHOP, KIOSK])
    requireNone('no service passes a closed gate', skippedGates(stack, starts))
  requireNone(
    'only a promoted version leaves its site',
    escapedCanaries(starts, world.till.promoted),
  )
  requireNone('a slot stays at its site', movedSlots(starts))
}

export function checkPair({ pair, disturbances }: World): void {
  requireNone('a standby never starts empty', pair.emptyContainers())
  const before = pair.turns
  pair.observe()
  if (pair.turns > before && disturbances.isCalm) {
    const displaced = pair.members().filter((machine) => !machine.isUp && pair.isServing(machine))
    requireNone(
      'a missing daemon alone causes no takeover',
      displaced.map(({ name }) => `the container on ${name} still serves`),
    )
  }
  const choices = pair.branches.judge()
  if (!disturbances.hasOperatorActed && !pair.rows.hasLostDisk)
    requireNone('the branch that clients used more stays in service', choices)
}

/** Holds one node's `status --check` to its promise. */
export class StatusMonitor {
  readonly #world: World
  readonly #machine: Machine
  /** When each current discrepancy was first seen, by its text up to the first colon. */
  #sinceMs = new Map<string, number>()

  constructor(world: World, machine: Machine) {
    this.#world = world
    this.#machine = machine
  }

  async check(): Promise<void> {
    const found = await this.#discrepancies()
    const nowMs = performance.now()
    this.#sinceMs = new Map(found.map(keyOf).map((key) => [key, this.#sinceMs.get(key) ?? nowMs]))
    const lasting = found.filter(
      (text) => nowMs - (this.#sinceMs.get(keyOf(text)) ?? nowMs) > DETECTION_MS,
    )
    if (lasting.length === 0) return
    const { code } = await this.#world.ask(this.#machine, 'status', '--check')
    if (code === 0)
      throw new Violation('status tells the truth', [
        `status --check passes on ${this.#machine.name}, but:`,
        ...lasting,
      ])
  }

  /** A node that reports a problem, or does not answer, promises nothing. */
  async #discrepancies(): Promise<string[]> {
    const machine = this.#machine
    if (!machine.isUp) return []
    const [status] = await Promise.allSettled([machine.status()])
    if (status.status === 'rejected' || status.value.Problems.some(isUnintended)) return []
    const [replica] = await Promise.allSettled([machine.replica()])
    if (replica.status === 'rejected') return []
    this.#world.counts.greenStatuses += 1
    // A worker's status is only about itself.
    if (status.value.Services === '') return checkTasks(this.#world, replica.value, machine)
    return compareWithReality(this.#world, replica.value)
  }
}

function keyOf(discrepancy: string): string {
  return discrepancy.replace(/:.*/s, '')
}
