/**
 * Compares the other nodes' wall clocks with this node's. It measures only on demand, and keeps the
 * results in memory. A peer reads its clock at some point during the round trip, so a reading is
 * wrong by at most half of that time, however asymmetric the link is (Cristian's algorithm).
 */
import * as z from 'zod'
import type { ClockAndLog } from '../../base/components.ts'
import { within } from '../../base/deadline.ts'
import { isSwarmError } from '../../base/errors.ts'
import { ignored, meshMethod } from '../../base/mesh-method.ts'
import type { Mesh, PeerState } from '../../mesh/interfaces.ts'
import type { ClockOffset, ClockSurvey } from '../interfaces.ts'

const CLOCK_METHOD = meshMethod({
  name: 'node.clock',
  callers: 'managers',
  request: ignored,
  response: () => z.number().min(Number.MIN_SAFE_INTEGER).max(Number.MAX_SAFE_INTEGER),
})

/** How long a reading is reused. One that differs expires sooner, so that a fix shows quickly. */
const REUSE_MS = { agreeing: 300_000, differing: 30_000, failed: 10_000 }
const METERED_FACTOR = 12
/** Smaller differences and changes are ignored when deciding whether to measure again. */
const NOISE_MS = 2_000
/** A user may be waiting. Slower answers are kept for the next report. */
const WAIT_MS = 500

interface Components extends ClockAndLog {
  readonly mesh: Pick<Mesh, 'handle' | 'request' | 'peers'>
}

interface Reading {
  readonly askedMs: number
  /** Undefined until the peer has answered, which one of an older release never does. */
  offset?: ClockOffset | undefined
  /** Whether a retry may succeed. A joining node refuses until it knows who the managers are. */
  hasFailed: boolean
}

export class PeerClocks implements ClockSurvey {
  readonly #components: Components
  readonly #readings = new Map<string, Reading>()
  /** The difference between this node's wall clock and its monotonic clock. */
  #epochMs = 0
  #round: Promise<unknown> | undefined

  constructor(components: Components) {
    this.#components = components
    components.mesh.handle(CLOCK_METHOD, () => components.clock.wallMs())
  }

  offsets(): readonly ClockOffset[] {
    return [...this.#readings.values()].flatMap(({ offset }) => offset ?? [])
  }

  async refresh({ isForced = false } = {}): Promise<void> {
    const { mesh, clock } = this.#components
    const peers = mesh.peers().filter(({ link }) => link === 'up')
    this.#dropInvalid(peers)
    const due = peers.filter((peer) => isForced || this.#isDue(peer))
    if (due.length > 0) {
      const work = Promise.all(due.map(({ nodeId }) => this.#measure(nodeId)))
      if (isForced) await work
      else this.#round = within(clock, WAIT_MS, work)
    }
    await this.#round
  }

  /** Drops the readings of lost peers, and all readings if this node's clock has been set. */
  #dropInvalid(peers: readonly PeerState[]): void {
    const { clock } = this.#components
    const epochMs = clock.wallMs() - clock.monotonicMs()
    if (Math.abs(epochMs - this.#epochMs) > NOISE_MS) this.#readings.clear()
    this.#epochMs = epochMs
    const linked = new Set(peers.map(({ nodeId }) => nodeId))
    for (const id of this.#readings.keys()) if (!linked.has(id)) this.#readings.delete(id)
  }

  #isDue({ nodeId, sinceMs, meteredMs = 0 }: PeerState): boolean {
    const reading = this.#readings.get(nodeId)
    // A peer that has reconnected may have rebooted.
    if (reading === undefined || reading.askedMs < sinceMs) return true
    const ageMs = this.#components.clock.monotonicMs() - reading.askedMs
    return ageMs >= reuseMs(reading) * (meteredMs > 0 ? METERED_FACTOR : 1)
  }

  async #measure(nodeId: string): Promise<void> {
    const { mesh, clock, log } = this.#components
    const offset = this.#readings.get(nodeId)?.offset
    const reading: Reading = { askedMs: clock.monotonicMs(), offset, hasFailed: false }
    const ownMs = clock.wallMs()
    this.#readings.set(nodeId, reading)
    try {
      const peerMs = await mesh.request(nodeId, CLOCK_METHOD, undefined, { isIncidental: true })
      const errorMs = (clock.monotonicMs() - reading.askedMs) / 2
      reading.offset = { nodeId, aheadMs: peerMs - ownMs - errorMs, errorMs }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      reading.hasFailed = error.code !== 'UNIMPLEMENTED'
      log.debug({ peer: nodeId, err: error }, "could not read a peer's clock")
    }
  }
}

function reuseMs({ offset, hasFailed }: Reading): number {
  if (hasFailed) return REUSE_MS.failed
  const { aheadMs = 0, errorMs = 0 } = offset ?? {}
  return Math.abs(aheadMs) - errorMs > NOISE_MS ? REUSE_MS.differing : REUSE_MS.agreeing
}
