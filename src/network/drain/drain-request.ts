/**
 * The `network.programmed` method, which asks a node whether its kernel has caught up with a store
 * index. The request is `{ index }`. Once the node has reached it, it responds with its current
 * index. A lagging replica is waited for, up to a timeout. This module does not depend on the mesh,
 * which authenticates the caller. Any member may call it.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Programmed } from './progress.ts'
import { deadline } from '../../base/deadline.ts'

/** Name of the mesh method. */
export const PROGRAMMED_METHOD = 'network.programmed'

/** How long a request may wait for this node's replica and kernel. */
export const ANSWER_MS_MAX = 3_000

/** Limit on waiting requests (each node sends one at a time). More get RESOURCE_EXHAUSTED. */
const ANSWERS_AT_ONCE_MAX = 4_096

/** The body of both the request and the response. */
interface ProgrammedIndex {
  readonly index: number
}

/** Decodes a request or a response. @throws INVALID_ARGUMENT */
export function decodeProgrammed(body: unknown): ProgrammedIndex {
  if (typeof body === 'object' && body !== null && 'index' in body) {
    const { index } = body
    if (typeof index === 'number' && Number.isSafeInteger(index) && index >= 0) return { index }
  }
  throw new SwarmError('INVALID_ARGUMENT', `${PROGRAMMED_METHOD}: the message has no valid index`)
}

/** Serves `network.programmed`. */
export class ProgrammedServer {
  readonly #clock: Clock
  readonly #own: () => Programmed | undefined
  #waiting = 0

  /** @param components `own` returns undefined until this node's network has started */
  constructor(components: { readonly clock: Clock; readonly own: () => Programmed | undefined }) {
    this.#clock = components.clock
    this.#own = components.own
  }

  /** @throws INVALID_ARGUMENT, UNAVAILABLE, RESOURCE_EXHAUSTED, TIMED_OUT, SHUTTING_DOWN */
  async answer(body: unknown): Promise<ProgrammedIndex> {
    const { index } = decodeProgrammed(body)
    const own = this.#own()
    if (own === undefined) throw new SwarmError('UNAVAILABLE', 'network: not started yet')
    if (own.index >= index) return { index: own.index }
    if (this.#waiting >= ANSWERS_AT_ONCE_MAX) {
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `network: ${this.#waiting} nodes are already waiting for it`,
      )
    }
    this.#waiting += 1
    using limit = deadline(this.#clock, ANSWER_MS_MAX, `network: entry ${index} in the balancers`)
    try {
      await own.reached(index, limit)
      return { index: own.index }
    } finally {
      this.#waiting -= 1
    }
  }
}
