/**
 * Estimates the current time, from which a manager calculates expiry dates. Its own clock may be
 * wrong, so it takes the median of that clock and those of the linked managers. Workers have no
 * say, because they could extend their own identities. The estimate is never stored, so a wrong
 * clock has no effect once it has been corrected.
 */
import { at } from '../../../base/assert.ts'
import type { Clock } from '../../../base/clock.ts'
import { isSwarmError } from '../../../base/errors.ts'
import { sharedCall } from '../../../base/shared-call.ts'
import type { Mesh } from '../../../mesh/interfaces.ts'
import type { StoreView } from '../../../store/view.ts'
import { CLOCK_METHOD } from '../methods.ts'

/** A clock that shows an earlier time has not been set, because this code did not exist then. */
const EARLIEST_MS = Date.UTC(2026, 0, 1)

/** In a tie, the later clock wins only if it is ahead by less than this. */
const TIE_GAP_MAX_MS = 365 * 24 * 3_600_000

const PEERS_MAX = 6
const PEER_TIMEOUT_MS = 1_000

/** How long an estimate is used. It is dropped sooner if this node's clock jumps. */
const REUSE_MS = 60_000
const JUMP_MS = 1_000

interface Components {
  readonly store: Pick<StoreView, 'get' | 'list'>
  readonly mesh: Pick<Mesh, 'peers' | 'request'>
  readonly clock: Clock
}

interface Estimate {
  /** The estimated time minus this node's wall time. */
  readonly offsetMs: number
  readonly isGuess: boolean
  readonly wallMs: number
  readonly monotonicMs: number
}

export class SigningTime {
  readonly #components: Components
  readonly #refresh = sharedCall(() => this.#measure())
  #estimate: Estimate | undefined

  constructor(components: Components) {
    this.#components = components
  }

  /** The time is a guess if no manager's clock has been set. It is then probably too early. */
  async now(): Promise<{ readonly nowMs: number; readonly isGuess: boolean }> {
    if (this.#estimate === undefined || this.#isStale(this.#estimate)) {
      this.#estimate = await this.#refresh()
    }
    const { offsetMs, isGuess } = this.#estimate
    return { nowMs: this.#components.clock.wallMs() + offsetMs, isGuess }
  }

  #isStale({ wallMs, monotonicMs }: Estimate): boolean {
    const { clock } = this.#components
    const elapsedMs = clock.monotonicMs() - monotonicMs
    return elapsedMs > REUSE_MS || Math.abs(clock.wallMs() - wallMs - elapsedMs) > JUMP_MS
  }

  async #measure(): Promise<Estimate> {
    const { store, mesh, clock } = this.#components
    const [wallMs, monotonicMs] = [clock.wallMs(), clock.monotonicMs()]
    const peers = mesh
      .peers()
      .flatMap(({ nodeId, link }) => (link === 'up' ? [nodeId] : []))
      .filter((id) => store.get('nodes', id)?.spec.Role === 'manager')
      .slice(0, PEERS_MAX)
    const answers = await Promise.all(peers.map((id) => this.#ask(id)))
    const medianMs = medianTime([wallMs, ...answers.flat()])
    const offsetMs = (medianMs ?? lastKnownTime(store)) - wallMs
    return { offsetMs, isGuess: medianMs === undefined, wallMs, monotonicMs }
  }

  /** Returns the node's wall time, or an empty list if it gives no valid answer. */
  async #ask(nodeId: string): Promise<readonly number[]> {
    const options = { timeoutMs: PEER_TIMEOUT_MS, isIncidental: true }
    try {
      return [await this.#components.mesh.request(nodeId, CLOCK_METHOD, {}, options)]
    } catch (error) {
      if (isSwarmError(error)) return []
      throw error
    }
  }
}

/**
 * Returns the median of the clocks that have been set. A tie favours the later one, because a
 * certificate that lasts too long does less harm than one that has already expired.
 */
function medianTime(timesMs: readonly number[]): number | undefined {
  const sorted = timesMs.filter((ms) => ms >= EARLIEST_MS).toSorted((a, b) => a - b)
  if (sorted.length === 0) return undefined
  const earlier = at(sorted, Math.floor((sorted.length - 1) / 2))
  const later = at(sorted, Math.floor(sorted.length / 2))
  return later - earlier < TIE_GAP_MAX_MS ? later : earlier
}

/**
 * Returns the time of the latest change to a service or the swarm's settings. Nodes and tasks are
 * left out, because workers supply the times of their changes.
 */
function lastKnownTime(store: Components['store']): number {
  const objects = [...store.list('services'), ...store.list('cluster')]
  const timesMs = objects.map(({ meta }) => Date.parse(meta.updatedAt))
  return timesMs.reduce((latest, ms) => (ms > latest ? ms : latest), EARLIEST_MS)
}
