/**
 * Detects that this node was removed. The other nodes drop their links to a removed node, which the
 * removed node cannot distinguish from a partition. A node that cannot reach any manager therefore
 * queries the nodes that it knows. It only trusts a reply from a node that proves it is a manager
 * (`manager-proofs.ts`) and has confirmed that its replica is current.
 *
 *   no manager reachable ──► query ──► still a member, or no reply: retry later
 *                              ├──────► removed
 *                              └──────► not a member, and the histories differ: a restored swarm
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { isRecord } from '../../base/json.ts'
import type { Member } from '../../mesh/interfaces.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { HistoryMark, Store } from '../../store/store.ts'
import { REMOVAL_CHECK_MAX_MS, REMOVAL_CHECK_MIN_MS } from '../limits.ts'
import type { DuplicateNotices } from '../links/duplicate-notices.ts'
import type { Introductions } from '../links/introductions.ts'
import type { MembershipRecord } from '../membership-file.ts'
import type { ManagerProofs } from '../roles/manager-proofs.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import type { BaseComponents } from '../../base/components.ts'

const BACKOFF = { backoffMinMs: REMOVAL_CHECK_MIN_MS, backoffMaxMs: REMOVAL_CHECK_MAX_MS }

/** Number of workers to query in addition to the known managers, in case one has been promoted. */
const WORKERS_QUERIED = 2

interface Components extends BaseComponents {
  readonly mesh: Pick<MeshHost, 'inquire' | 'serveInquiries' | 'peer' | 'onPeer'>
  readonly store: Store
  readonly raft: Pick<SwarmRaft, 'read'>
  readonly proofs: Pick<ManagerProofs, 'isProvenBy' | 'ownProof'>
  readonly introductions?: Pick<Introductions, 'accept'>
  readonly duplicates?: Pick<DuplicateNotices, 'onDamageReport'>
}

type LocalRecord = Pick<MembershipRecord, 'nodeId' | 'members' | 'admission'>

/** A node that can be queried. */
interface Contact extends Pick<Member, 'nodeId' | 'peerId' | 'addresses'> {
  readonly isManager: boolean
}

/** A manager's verdict on this node. */
interface Verdict {
  /**
   * `restored` means that the manager does not know this node and also lacks this node's latest log
   * entries, as after a restore from a backup.
   */
  readonly type: 'removed' | 'restored'
  /** The manager's host name, or its ID if the replica does not have it yet. */
  readonly manager: string
}

/**
 * Checks this node's membership when it is isolated, and handles the same query from other nodes.
 */
export class RemovalWatch {
  readonly #components: Components
  readonly #record: LocalRecord
  readonly #onRemoved: (manager: string) => void
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  readonly #unsubscribe: () => void
  /** Host name of a manager with a restored history. It is cleared once a manager is reachable. */
  #restoredManager: string | undefined
  /** The other managers at a store index. They are needed each time that any peer changes. */
  #managers: { readonly index: number; readonly nodes: readonly Contact[] } | undefined

  /** `onRemoved` receives the host name of the manager that reported the removal. */
  constructor(components: Components, record: LocalRecord, onRemoved: (manager: string) => void) {
    this.#components = components
    this.#record = record
    this.#onRemoved = onRemoved
    this.#loop = new RetryLoop(components, BACKOFF, {
      isNeeded: () => this.#isIsolated(),
      attempt: () => this.#attempt(),
    })
    const { mesh } = components
    mesh.serveInquiries((...inquiry) => this.#handleInquiry(...inquiry))
    this.#unsubscribe = mesh.onPeer(() => {
      if (!this.#isIsolated()) this.#restoredManager = undefined
      this.#loop.nudge()
    })
  }

  /**
   * A user-facing explanation of why this node keeps its data although the swarm does not recognize
   * it.
   */
  get notice(): string | undefined {
    if (this.#restoredManager === undefined) return undefined
    return (
      `manager ${this.#restoredManager} does not recognize this node or its most recent log entries. ` +
      'It may have been restored from an older backup, or forced into a new cluster. This ' +
      'node keeps its data and tasks; run skein swarm leave --force to discard them'
    )
  }

  /** Call this once the mesh knows its members. */
  start(): void {
    this.#loop.nudge()
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#stop.abort(new SwarmError('SHUTTING_DOWN', 'this node is stopping'))
    this.#loop.stop()
    await this.#loop.settled()
  }

  #isIsolated(): boolean {
    const { mesh, store } = this.#components
    if (this.#managers?.index !== store.index) {
      this.#managers = { index: store.index, nodes: this.#otherNodes().filter(isManager) }
    }
    const { nodes } = this.#managers
    return nodes.length > 0 && !nodes.some(({ nodeId }) => mesh.peer(nodeId)?.reachable === true)
  }

  #otherNodes(): readonly Contact[] {
    return this.#knownNodes().filter(({ nodeId }) => nodeId !== this.#record.nodeId)
  }

  /** A node can be removed before its replica has caught up, and then has only its admission. */
  #knownNodes(): readonly Contact[] {
    const { store } = this.#components
    const { admission, members } = this.#record
    if (admission !== undefined && store.index < admission.index) {
      const { managers } = admission
      return members.map((member) => ({ ...member, isManager: managers.includes(member.nodeId) }))
    }
    return store.list('nodes').map(({ id, peerId, addresses, spec }) => ({
      nodeId: id,
      peerId,
      addresses,
      isManager: spec.Role === 'manager',
    }))
  }

  async #attempt(): Promise<void> {
    const { random } = this.#components
    const nodes = this.#otherNodes()
    const workers = nodes.filter((node) => !isManager(node))
    const first = random.integer(Math.max(1, workers.length))
    const sampledWorkers = [...workers.slice(first), ...workers.slice(0, first)].slice(
      0,
      WORKERS_QUERIED,
    )
    for (const node of [...nodes.filter(isManager), ...sampledWorkers]) {
      const verdict = await this.#query(node)
      if (this.#stop.signal.aborted) return
      if (verdict === undefined) continue
      if (verdict.type === 'removed') this.#onRemoved(verdict.manager)
      else this.#onRestored(verdict.manager)
      return
    }
  }

  #onRestored(manager: string): void {
    const isFirst = this.#restoredManager === undefined
    this.#restoredManager = manager
    if (isFirst)
      this.#components.log.warn({ err: this.notice }, 'this node is isolated from the swarm')
  }

  /**
   * Asks `node` whether this node is a member. Returns undefined if this node still is one, or if
   * there is no trustworthy reply.
   */
  async #query({ nodeId, peerId, addresses }: Contact): Promise<Verdict | undefined> {
    const { mesh, store, proofs, log } = this.#components
    const { signal } = this.#stop
    const body = store.historyMark
    try {
      const reply = await mesh.inquire({ nodeId, peerId, addresses }, { body, signal })
      if (!isRecord(reply) || reply['isMember'] !== false) return undefined
      if (!proofs.isProvenBy(nodeId, reply['proof'])) return undefined
      const type = reply['continues'] === true ? 'removed' : 'restored'
      return { type, manager: store.get('nodes', nodeId)?.description.hostname ?? nodeId }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: nodeId, err: error }, 'peer did not answer the membership query')
      return undefined
    }
  }

  /** @throws NOT_MANAGER, TIMED_OUT */
  async #handleInquiry(body: unknown, from: string, address?: string): Promise<unknown> {
    const { store, raft, proofs, introductions, duplicates } = this.#components
    if (isRecord(body) && 'introduction' in body) {
      introductions?.accept(body['introduction'], from)
      return {}
    }
    const proof = proofs.ownProof()
    if (proof === undefined) throw new SwarmError('NOT_MANAGER', 'this node is not a manager')
    if (isRecord(body) && body['isDamaged'] === true) {
      await duplicates?.onDamageReport(from, address)
      return {}
    }
    const mark = decodeHistoryMark(body)
    return raft.read(() => {
      if (store.get('nodes', from) !== undefined) return { isMember: true }
      return {
        isMember: false,
        proof,
        continues: mark === undefined || store.continues(mark),
      }
    })
  }
}

/** @throws INVALID_ARGUMENT */
function decodeHistoryMark(value: unknown): HistoryMark | undefined {
  if (value === undefined || value === null) return undefined
  const { requestId, index } = isRecord(value) ? value : {}
  if (typeof requestId === 'string' && typeof index === 'number') return { requestId, index }
  throw new SwarmError('INVALID_ARGUMENT', 'inquiry: the last transaction is malformed')
}

function isManager(node: Contact): boolean {
  return node.isManager
}
