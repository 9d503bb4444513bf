/** Lets a manager ask for something that only the leader knows, because it is not stored. */
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Mesh } from '../mesh/ports.ts'
import type { StoreView } from '../store/view.ts'

/** A user is waiting, and every caller has a useful result without the answer. */
const QUERY_TIMEOUT_MS = 2_000

export interface QueryComponents {
  readonly store: Pick<StoreView, 'get'>
  readonly mesh: Pick<Mesh, 'handle' | 'request'>
  readonly raft: { readonly leader: string | undefined }
  readonly log: Logger
}

interface Query<T> {
  readonly method: string
  /** Runs on the leader. `body` is not validated. Returns undefined if there is no answer yet. */
  readonly answer: (body: unknown) => T | undefined
  /** Returns undefined if the leader's reply is malformed. */
  readonly decode: (reply: unknown) => T | undefined
}

export class LeaderQuery<T> {
  readonly #components: QueryComponents
  readonly #nodeId: string
  readonly #query: Query<T>

  constructor(components: QueryComponents, nodeId: string, query: Query<T>) {
    this.#components = components
    this.#nodeId = nodeId
    this.#query = query
    components.mesh.handle(query.method, (body, from) => {
      return Promise.resolve(this.#onRequest(body, from))
    })
  }

  /** Resolves to undefined if there is no leader, or if it is unreachable or has no answer. */
  async fetch(signal: AbortSignal, body?: unknown): Promise<T | undefined> {
    const { raft, mesh, log } = this.#components
    const { method, answer, decode } = this.#query
    const { leader } = raft
    if (leader === undefined) return undefined
    if (leader === this.#nodeId) return answer(body)
    try {
      const options = { signal, timeoutMs: QUERY_TIMEOUT_MS }
      return decode(await mesh.request(leader, method, body, options))
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: leader, method, err: error }, 'the leader did not answer')
      return undefined
    }
  }

  #onRequest(body: unknown, from: string): T {
    if (this.#components.store.get('nodes', from)?.spec.Role !== 'manager') {
      throw new SwarmError('PERMISSION_DENIED', `node ${from} is not a manager`)
    }
    const answer = this.#query.answer(body)
    if (answer !== undefined) return answer
    throw new SwarmError('NOT_LEADER', 'this node is not the leader, or has no answer yet')
  }
}
