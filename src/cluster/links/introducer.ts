/**
 * Sends this manager's introduction (`introductions.ts`) to unreachable nodes that joined before
 * it, because they may have missed its join. The leader needs a link to every node. Other managers
 * need one only to each other, for elections.
 */
import { SwarmError } from '../../base/errors.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import type { ManagerProofs } from '../roles/manager-proofs.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import type { BaseComponents } from '../../base/components.ts'

/** Most unreachable nodes are simply offline, and the mesh dials them more often than this. */
const BACKOFF = { backoffMinMs: 4_000, backoffMaxMs: 30_000 }

/** The maximum number of nodes in one attempt. The next attempt continues with the others. */
const BATCH_SIZE = 16

interface Components extends BaseComponents {
  readonly store: StoreView
  readonly mesh: Pick<MeshHost, 'inquire' | 'peer' | 'onPeer'>
  readonly raft: Pick<SwarmRaft, 'role' | 'onLeadership'>
  readonly proofs: Pick<ManagerProofs, 'ownProof'>
}

export class Introducer {
  readonly #components: Components
  readonly #nodeId: string
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  readonly #unsubscribers: readonly (() => void)[]
  #attempts = 0

  constructor(components: Components, nodeId: string) {
    const { mesh, raft, store } = components
    this.#components = components
    this.#nodeId = nodeId
    this.#loop = new RetryLoop(components, BACKOFF, {
      isNeeded: () => this.#recipients().length > 0,
      attempt: () => this.#attempt(),
    })
    this.#unsubscribers = [
      raft.onLeadership(() => this.#loop.nudge()),
      mesh.onPeer((peer) => {
        const node = store.get('nodes', peer.nodeId)
        if (node !== undefined && this.#needsIntroduction(node)) this.#loop.nudge()
      }),
    ]
  }

  /** Call this once the mesh knows its members. */
  start(): void {
    this.#loop.nudge()
  }

  async stop(): Promise<void> {
    for (const unsubscribe of this.#unsubscribers) unsubscribe()
    this.#stop.abort(new SwarmError('SHUTTING_DOWN', 'this node is stopping'))
    this.#loop.stop()
    await this.#loop.settled()
  }

  #recipients(): readonly Node[] {
    return this.#components.store.list('nodes').filter((node) => this.#needsIntroduction(node))
  }

  #needsIntroduction({ id, meta, spec }: Node): boolean {
    const { store, mesh, raft } = this.#components
    const self = store.get('nodes', this.#nodeId)
    return (
      self?.certificate !== undefined &&
      meta.createdVersion < self.meta.createdVersion &&
      (raft.role === 'leader' || spec.Role === 'manager') &&
      mesh.peer(id)?.reachable === false
    )
  }

  async #attempt(): Promise<void> {
    const recipients = this.#recipients()
    const first = (this.#attempts++ % Math.ceil(recipients.length / BATCH_SIZE)) * BATCH_SIZE
    const batch = recipients.slice(first, first + BATCH_SIZE)
    await Promise.all(batch.map((node) => this.#introduceTo(node)))
  }

  async #introduceTo({ id: nodeId, peerId, addresses }: Node): Promise<void> {
    const { store, mesh, proofs, log } = this.#components
    const self = store.get('nodes', this.#nodeId)
    const introduction = {
      peerId: self?.peerId,
      addresses: self?.addresses,
      proof: proofs.ownProof(),
    }
    try {
      const inquiry = { body: { introduction }, signal: this.#stop.signal }
      await mesh.inquire({ nodeId, peerId, addresses }, inquiry)
    } catch (error) {
      log.debug({ peer: nodeId, err: error }, 'peer did not accept an introduction')
    }
  }
}
