/**
 * How a node learns that it was removed. The others drop their links to it, which looks like a
 * partition from there. So a node that reaches no manager asks those that it knows, and believes
 * one that proves to be a manager (`manager-proofs.ts`) and has made sure that its own replica is
 * current.
 *
 *   no manager reachable ──► ask ──► a member, or no answer: ask again later
 *                             ├────► removed
 *                             └────► no member, of a swarm with another past: it was restored
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { isRecord } from '../../identity/fields.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { HistoryMark, Store } from '../../store/store.ts'
import { REMOVAL_CHECK_MAX_MS, REMOVAL_CHECK_MIN_MS } from '../limits.ts'
import type { ManagerProofs } from '../roles/manager-proofs.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

const TIMERS = { backoffMinMs: REMOVAL_CHECK_MIN_MS, backoffMaxMs: REMOVAL_CHECK_MAX_MS }

/** Nodes asked besides the managers of this replica: one may have been promoted since. */
const OTHERS_ASKED = 2

interface Components {
  readonly mesh: Pick<MeshHost, 'inquire' | 'serveInquiries' | 'peers' | 'onPeer'>
  readonly store: Store
  readonly raft: Pick<SwarmRaft, 'read'>
  readonly proofs: Pick<ManagerProofs, 'isProvenBy' | 'own'>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** What a manager found of this node. */
interface Finding {
  /** `restored`: no member either, but the manager's history does not continue this node's. */
  readonly type: 'removed' | 'restored'
  /** The manager's host name. */
  readonly manager: string
}

/** Asks for this node, and answers others. */
export class RemovalWatch {
  readonly #components: Components
  readonly #nodeId: string
  readonly #onRemoved: (manager: string) => void
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  readonly #undo: () => void
  /** The manager that was restored, until one can be reached. */
  #restored: string | undefined

  /** `onRemoved` gets the name of the manager that said so. */
  constructor(components: Components, nodeId: string, onRemoved: (manager: string) => void) {
    this.#components = components
    this.#nodeId = nodeId
    this.#onRemoved = onRemoved
    this.#loop = new RetryLoop(components, TIMERS, {
      isNeeded: () => this.#isCutOff(),
      attempt: () => this.#attempt(),
    })
    const { mesh } = components
    mesh.serveInquiries((body, from) => this.#answer(body, from))
    this.#undo = mesh.onPeer(() => {
      if (!this.#isCutOff()) this.#restored = undefined
      this.#loop.nudge()
    })
  }

  /** Why this node keeps its data though the swarm does not know it; for people. */
  get notice(): string | undefined {
    if (this.#restored === undefined) return undefined
    return (
      `manager ${this.#restored} does not know this node, nor what the swarm did last as this node ` +
      'knows it: was it restored from an older backup, or was a new cluster forced on it? This ' +
      'node keeps its data and its tasks; skein swarm leave --force gives them up'
    )
  }

  /** To be called when the mesh knows its members. */
  start(): void {
    this.#loop.nudge()
  }

  async stop(): Promise<void> {
    this.#undo()
    this.#stop.abort(new SwarmError('SHUTTING_DOWN', 'node: is stopping'))
    this.#loop.stop()
    await this.#loop.settled()
  }

  #isCutOff(): boolean {
    const { mesh } = this.#components
    const reachable = new Set(mesh.peers().flatMap((peer) => (peer.reachable ? peer.nodeId : [])))
    const managers = this.#others().filter(isManager)
    return managers.length > 0 && !managers.some(({ id }) => reachable.has(id))
  }

  #others(): readonly Node[] {
    return this.#components.store.list('nodes').filter(({ id }) => id !== this.#nodeId)
  }

  async #attempt(): Promise<void> {
    const { random } = this.#components
    const nodes = this.#others()
    const workers = nodes.filter((node) => !isManager(node))
    const first = random.integer(Math.max(1, workers.length))
    const others = [...workers.slice(first), ...workers.slice(0, first)].slice(0, OTHERS_ASKED)
    for (const node of [...nodes.filter(isManager), ...others]) {
      const finding = await this.#ask(node)
      if (this.#stop.signal.aborted) return
      if (finding === undefined) continue
      if (finding.type === 'removed') this.#onRemoved(finding.manager)
      else this.#onRestored(finding.manager)
      return
    }
  }

  #onRestored(manager: string): void {
    const isNews = this.#restored === undefined
    this.#restored = manager
    if (isNews) this.#components.log.warn({ err: this.notice }, 'this node is on its own')
  }

  /** What the node found of this one; undefined: nothing that counts. */
  async #ask(node: Node): Promise<Finding | undefined> {
    const { mesh, store, proofs, log } = this.#components
    const { signal } = this.#stop
    const body = store.historyMark
    const { id: nodeId, peerId, addresses } = node
    try {
      const found = await mesh.inquire({ nodeId, peerId, addresses }, { body, signal })
      if (!isRecord(found) || found['isMember'] !== false) return undefined
      if (!proofs.isProvenBy(nodeId, found['proof'])) return undefined
      const type = found['continues'] === true ? 'removed' : 'restored'
      return { type, manager: node.description.hostname }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: nodeId, err: errorText(error) }, 'peer did not say whether we are a member')
      return undefined
    }
  }

  /** @throws NOT_MANAGER, TIMED_OUT */
  async #answer(body: unknown, from: string): Promise<unknown> {
    const { store, raft, proofs } = this.#components
    const proof = proofs.own()
    if (proof === undefined) throw new SwarmError('NOT_MANAGER', 'node: is not a manager')
    const mark = decodeMark(body)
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
function decodeMark(value: unknown): HistoryMark | undefined {
  if (value === undefined || value === null) return undefined
  const { requestId, index } = isRecord(value) ? value : {}
  if (typeof requestId === 'string' && typeof index === 'number') return { requestId, index }
  throw new SwarmError('INVALID_ARGUMENT', 'inquiry: the last transaction is malformed')
}

function isManager(node: Node): boolean {
  return node.spec.Role === 'manager'
}
