/**
 * Carries lease requests from a node to the leader (`store/leases.ts`). The leader answers only
 * after a majority has confirmed its leadership, so a leader in the minority of a partition cannot
 * extend a lease. Nothing is written to the log, and nothing is sent unless a task needs a lease.
 */
import * as z from 'zod'
import { SwarmError } from '../base/errors.ts'
import type { LeaseGranter } from '../control/leases/lease-granter.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import type { LeaseAnswer, LeaseRequest, Leases } from '../store/leases.ts'
import type { SwarmRaft } from './swarm-raft.ts'
import { meshMethod } from '../base/mesh-method.ts'

/** Maximum number of requests in one message. A node with more sends several messages. */
const REQUESTS_MAX = 1_000

/** Allows for a slow link. A node with a short lease gives up sooner, through its signal. */
const RENEW_TIMEOUT_MS = 10_000

const RENEW_METHOD = meshMethod({
  name: 'leases.renew',
  callers: 'members',
  request: () =>
    z
      .array(z.object({ leaseId: z.string().min(1).max(64), isHeld: z.boolean() }))
      .max(REQUESTS_MAX),
  response: () =>
    z.array(
      z.union([
        z.object({ type: z.literal('granted') }),
        z.object({ type: z.literal('refused'), reason: z.string() }),
      ]),
    ),
})

interface Components {
  readonly mesh: Pick<Mesh, 'handle' | 'request'>
  readonly raft: Pick<SwarmRaft, 'leader' | 'readIndex' | 'waitApplied'>
  readonly leadership: {
    /** Returns the granter of the current term, or undefined if this node is not its leader. */
    leaseGranter(): Pick<LeaseGranter, 'answer'> | undefined
  }
}

export class MeshLeases implements Leases {
  readonly #components: Components
  readonly #nodeId: string

  constructor(components: Components, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    components.mesh.handle(RENEW_METHOD, (requests, from) => this.#answer(from, requests, {}))
  }

  async renew(
    requests: readonly LeaseRequest[],
    { signal }: { readonly signal: AbortSignal },
  ): Promise<readonly LeaseAnswer[]> {
    const answers: LeaseAnswer[] = []
    for (let start = 0; start < requests.length; start += REQUESTS_MAX) {
      answers.push(...(await this.#askLeader(requests.slice(start, start + REQUESTS_MAX), signal)))
    }
    return answers
  }

  async #askLeader(
    requests: readonly LeaseRequest[],
    signal: AbortSignal,
  ): Promise<readonly LeaseAnswer[]> {
    const { raft, mesh } = this.#components
    const { leader } = raft
    if (leader === undefined) throw new SwarmError('NO_LEADER', 'lease: the swarm has no leader')
    if (leader === this.#nodeId) return await this.#answer(leader, requests, { signal })
    const options = { signal, timeoutMs: RENEW_TIMEOUT_MS }
    const response = await mesh.request(leader, RENEW_METHOD, requests, options)
    if (response.length === requests.length) return response
    throw new SwarmError('UNAVAILABLE', `lease: node ${leader} sent an invalid response`)
  }

  /** @throws NOT_LEADER, TIMED_OUT */
  async #answer(
    nodeId: string,
    requests: readonly LeaseRequest[],
    call: { readonly signal?: AbortSignal },
  ): Promise<readonly LeaseAnswer[]> {
    const { raft, leadership } = this.#components
    const granter = leadership.leaseGranter()
    if (granter !== undefined) {
      const options = { ...call, timeoutMs: RENEW_TIMEOUT_MS }
      await raft.waitApplied(await raft.readIndex(options), options)
      // If the term has changed, the read was confirmed by another leader.
      if (leadership.leaseGranter() === granter) return granter.answer(nodeId, requests)
    }
    throw new SwarmError('NOT_LEADER', `lease: node ${this.#nodeId} is not the leader`)
  }
}
