/**
 * The scheduler avoids nodes on which a service's tasks have failed recently, but only the leader
 * counts these failures. Other managers ask it for the counts, in order to predict its choices.
 */
import { SwarmError, errorText, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { FailureCounts } from '../control/observations.ts'
import type { Mesh } from '../mesh/ports.ts'
import type { StoreView } from '../store/view.ts'

const FAILURES_METHOD = 'control.failures'

/** A user is waiting, and a prediction without the counts is still useful. */
const FAILURES_TIMEOUT_MS = 2_000

interface Components {
  readonly store: Pick<StoreView, 'get'>
  readonly mesh: Pick<Mesh, 'handle' | 'request'>
  readonly raft: { readonly leader: string | undefined }
  readonly leadership: { failureCounts(): FailureCounts | undefined }
  readonly log: Logger
}

export class LeaderFailures {
  readonly #components: Components
  readonly #nodeId: string

  constructor(components: Components, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    components.mesh.handle(FAILURES_METHOD, (_body, from) => Promise.resolve(this.#onRequest(from)))
  }

  /** Resolves to undefined if there is no leader, or if it is unreachable or too old. */
  async fetch(signal: AbortSignal): Promise<FailureCounts | undefined> {
    const { raft, mesh, leadership, log } = this.#components
    const { leader } = raft
    if (leader === undefined) return undefined
    if (leader === this.#nodeId) return leadership.failureCounts()
    try {
      const options = { signal, timeoutMs: FAILURES_TIMEOUT_MS }
      const counts = await mesh.request(leader, FAILURES_METHOD, undefined, options)
      return Array.isArray(counts) ? counts.filter(isFailureCount) : undefined
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: leader, err: errorText(error) }, 'could not ask for recent task failures')
      return undefined
    }
  }

  #onRequest(from: string): FailureCounts {
    const { store, leadership } = this.#components
    if (store.get('nodes', from)?.spec.Role !== 'manager') {
      throw new SwarmError('PERMISSION_DENIED', `node ${from} is not a manager`)
    }
    const counts = leadership.failureCounts()
    if (counts === undefined) throw new SwarmError('NOT_LEADER', 'this node is not the leader')
    return counts
  }
}

function isFailureCount(entry: unknown): entry is FailureCounts[number] {
  return Array.isArray(entry) && typeof entry[0] === 'string' && Number.isSafeInteger(entry[1])
}
