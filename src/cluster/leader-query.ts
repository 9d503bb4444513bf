/** Lets a manager ask for something that only the leader knows, because it is not stored. */
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import type { MeshMethod } from '../base/mesh-method.ts'

/** A user is waiting, and every caller has a useful result without the answer. */
const QUERY_TIMEOUT_MS = 2_000

export interface QueryComponents {
  readonly mesh: Pick<Mesh, 'handle' | 'request'>
  readonly raft: { readonly leader: string | undefined }
  readonly log: Logger
}

interface Query<Response, Request> {
  readonly method: MeshMethod<Request, Response>
  /** Runs on the leader. Returns undefined if there is no answer yet. */
  readonly answer: (request: NoInfer<Request>) => NoInfer<Response> | undefined
}

export class LeaderQuery<Response, Request = unknown> {
  readonly #components: QueryComponents
  readonly #nodeId: string
  readonly #query: Query<Response, Request>

  constructor(components: QueryComponents, nodeId: string, query: Query<Response, Request>) {
    this.#components = components
    this.#nodeId = nodeId
    this.#query = query
    components.mesh.handle(query.method, (request) => {
      const answer = query.answer(request)
      if (answer !== undefined) return answer
      throw new SwarmError('NOT_LEADER', 'this node is not the leader, or has no answer yet')
    })
  }

  /** Resolves to undefined if there is no leader, or if it is unreachable or has no answer. */
  async fetch(signal: AbortSignal, request: Request): Promise<Response | undefined> {
    const { raft, mesh, log } = this.#components
    const { method, answer } = this.#query
    const { leader } = raft
    if (leader === undefined) return undefined
    if (leader === this.#nodeId) return answer(request)
    try {
      return await mesh.request(leader, method, request, { signal, timeoutMs: QUERY_TIMEOUT_MS })
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: leader, method: method.name, err: error }, 'the leader did not answer')
      return undefined
    }
  }
}
