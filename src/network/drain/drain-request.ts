/**
 * The `network.programmed` method, which asks a node whether its data plane has caught up to a
 * given store index. The request is `{ index }`. The node responds with its current index once it
 * has reached the requested one, or fails after a timeout.
 */
import * as z from 'zod'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { AppliedProgress } from './progress.ts'
import { deadline } from '../../base/deadline.ts'
import { meshMethod, type RequestOf } from '../../base/mesh-method.ts'

export const PROGRAMMED_METHOD = meshMethod({
  name: 'network.programmed',
  callers: 'members',
  request: () => z.object({ index: z.int().nonnegative() }),
  response: () => z.object({ index: z.int().nonnegative() }),
})

/** How long a request may wait for this node to apply the entry and program the kernel. */
export const RESPONSE_TIMEOUT_MS = 3_000

/**
 * Maximum number of waiting requests; each node sends one at a time. Further requests fail with
 * RESOURCE_EXHAUSTED.
 */
const PENDING_REQUESTS_MAX = 4_096

/** The body of both the request and the response. */
export type ProgressMessage = RequestOf<typeof PROGRAMMED_METHOD>

/** Serves `network.programmed`. */
export class ProgressServer {
  readonly #clock: Clock
  readonly #localProgress: () => AppliedProgress | undefined
  #pendingRequests = 0

  /**
   * @param components `own` returns this node's progress, or undefined until its network has
   * started
   */
  constructor(components: {
    readonly clock: Clock
    readonly own: () => AppliedProgress | undefined
  }) {
    this.#clock = components.clock
    this.#localProgress = components.own
  }

  /** @throws UNAVAILABLE, RESOURCE_EXHAUSTED, TIMED_OUT, SHUTTING_DOWN */
  async handle({ index }: ProgressMessage): Promise<ProgressMessage> {
    const progress = this.#localProgress()
    if (progress === undefined) throw new SwarmError('UNAVAILABLE', 'network: not started yet')
    if (progress.index >= index) return { index: progress.index }
    if (this.#pendingRequests >= PENDING_REQUESTS_MAX) {
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `network: too many pending progress requests (${this.#pendingRequests})`,
      )
    }
    this.#pendingRequests += 1
    using limit = deadline(
      this.#clock,
      RESPONSE_TIMEOUT_MS,
      `network: applying entry ${index} to the balancers`,
    )
    try {
      await progress.waitForIndex(index, limit)
      return { index: progress.index }
    } finally {
      this.#pendingRequests -= 1
    }
  }
}
