/**
 * Lets a leader that has lost its quorum notify the members it can still reach. Their links stay
 * up and Raft's heartbeats are rare, so they would otherwise report it as their leader for another
 * minute or more. The notice is best effort, and affects only what the API shows.
 */
import * as z from 'zod'
import type { ReplicaFreshness } from '../interfaces.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import { ignored, meshMethod, type RequestOf } from '../../base/mesh-method.ts'

/** Only the term's leader is believed, whatever role this replica has for it. */
export const STEP_DOWN_METHOD = meshMethod({
  name: 'cluster.stepDown',
  callers: 'members',
  request: () => z.object({ term: z.int(), ageMs: z.int().nonnegative() }),
  response: ignored,
})

const NOTICE_TIMEOUT_MS = 5_000

interface Components {
  readonly mesh: Pick<Mesh, 'handle' | 'request' | 'peers'>
  readonly raft: Pick<SwarmRaft, 'onLeadership' | 'leader' | 'term' | 'syncStatus'>
  readonly clock: Clock
}

export class StepDownNotices {
  readonly #components: Components
  /** The last term whose leader stepped down, and the monotonic time when it lost its quorum. */
  #notice: { readonly term: number; readonly sinceMs: number } | undefined

  constructor(components: Components, nodeId: string) {
    this.#components = components
    const { mesh, raft } = components
    mesh.handle(STEP_DOWN_METHOD, (body, from) => this.#onNotice(body, from))
    let ledTerm = raft.leader === nodeId ? raft.term : undefined
    raft.onLeadership(({ isLeader, leader, term }) => {
      // A leader that is replaced learns of a higher term first.
      if (leader === undefined && term === ledTerm) void this.#notify(term)
      ledTerm = isLeader ? term : undefined
    })
  }

  get leader(): string | undefined {
    const { raft } = this.#components
    return this.#notice?.term === raft.term ? undefined : raft.leader
  }

  get freshness(): ReplicaFreshness {
    const { raft, clock } = this.#components
    const status = raft.syncStatus
    if (this.#notice?.term !== raft.term) return status
    const ageMs = clock.monotonicMs() - this.#notice.sinceMs
    if (status.isCurrent) return { isCurrent: false, ageMs }
    return { isCurrent: false, ageMs: status.ageMs && Math.max(status.ageMs, ageMs) }
  }

  /** Never rejects. Releases that lack the method answer with an error. */
  async #notify(term: number): Promise<void> {
    const { mesh, raft } = this.#components
    const body = { term, ageMs: Math.round(raft.syncStatus.ageMs ?? 0) }
    const linked = mesh.peers().filter(({ link }) => link === 'up')
    const options = { timeoutMs: NOTICE_TIMEOUT_MS }
    await Promise.allSettled(
      linked.map(({ nodeId }) => mesh.request(nodeId, STEP_DOWN_METHOD, body, options)),
    )
  }

  #onNotice({ term, ageMs }: RequestOf<typeof STEP_DOWN_METHOD>, from: string): void {
    const { raft, clock } = this.#components
    if (from !== raft.leader || term !== raft.term) {
      throw new SwarmError('PERMISSION_DENIED', `node ${from} is not the leader of this term`)
    }
    this.#notice = { term: raft.term, sinceMs: clock.monotonicMs() - ageMs }
  }
}
