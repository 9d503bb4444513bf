/**
 * A test swarm of mixed releases, with real Raft instances, stores and transport gates on a
 * simulated network. A node that runs release 0.1.0 only reads format 1 and has no gates. Only the
 * newest release raises the format.
 */
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { issueCertificate } from '../../identity/certificate.ts'
import { signingKey } from '../../identity/ed25519.ts'
import {
  MemoryLogStore,
  MemoryNetwork,
  MemorySnapshotStore,
  Raft,
  SimulatedClock,
} from '../../raft/index.ts'
import type { CommittedEntry, Server, StateMachine, Transport } from '../../raft/index.ts'
import { encodeTransaction, readFormatByte } from '../../store/codec.ts'
import { FIRST_FORMAT, LATEST_FORMAT, formatOf } from '../../store/format.ts'
import type { LoopHandle } from '../../store/loops/loop.ts'
import { StoreStateMachine } from '../../store/state-machine.ts'
import { clusterDraft, nodeDraft, transactionOf } from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import { create } from '../../store/testing/replica.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type {
  Action,
  Draft,
  Proposer,
  TransactionResult,
} from '../../store/transactions/transaction.ts'
import { AuthorityGate } from '../roles/authority-gate.ts'
import { FormatGate } from '../upgrade/format-gate.ts'
import { formatLoop, type FormatSwitch } from '../upgrade/format-switch.ts'
import { HistoryWatch } from '../links/history-watch.ts'
import { ManagerProofs } from '../roles/manager-proofs.ts'
import { MemberFormats } from '../upgrade/member-formats.ts'
import { fakeRequest } from '../../base/testing/mesh-methods.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { guarded } from '../../base/mesh-method.ts'

/** Timeout of `until`, in simulated milliseconds. */
const TIMEOUT_MS = 120_000

/** The state machine of release 0.1.0. It must never receive an entry that it would skip. */
class LegacyStateMachine implements StateMachine<TransactionResult> {
  readonly inner = new StoreStateMachine()
  readonly unreadable: number[] = []

  apply(entries: readonly CommittedEntry[]): readonly TransactionResult[] {
    for (const { data } of entries)
      if (readFormatByte(data) !== FIRST_FORMAT) this.unreadable.push(readFormatByte(data))
    return this.inner.apply(entries)
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return this.inner.snapshot()
  }

  async restore(source: AsyncIterable<Uint8Array>, index: number): Promise<void> {
    await this.inner.restore(source, index)
    if (formatOf(this.inner.store) !== FIRST_FORMAT)
      this.unreadable.push(formatOf(this.inner.store))
  }
}

type Handler = (body: unknown, nodeId: string) => Promise<unknown>

/** One node: its storage and the components that run on it. */
export class MixedNode {
  readonly id: string
  readonly logStore = new MemoryLogStore()
  readonly snapshotStore = new MemorySnapshotStore()
  format = FIRST_FORMAT
  raft: Raft<TransactionResult> | undefined
  old = new LegacyStateMachine()
  machine = this.old.inner
  switch: LoopHandle<FormatSwitch> | undefined
  histories: HistoryWatch | undefined
  /** The node's request handlers, by method. */
  handlers = new Map<string, Handler>()

  constructor(id: string) {
    this.id = id
  }
}

/** The nodes `n1`, `n2`, …, with the voters first. */
export class MixedSwarm {
  readonly clock = new SimulatedClock()
  readonly network = new MemoryNetwork(this.clock)
  readonly nodes: readonly MixedNode[]
  readonly #root = signingKey(seededRandom(1).bytes(32))
  readonly #listeners = new Set<() => void>()
  #requests = 0

  private constructor(size: number) {
    this.nodes = Array.from({ length: size }, (_, index) => new MixedNode(`n${index + 1}`))
    this.heal()
  }

  /** Restores all links, and records any entry that is sent to a member too old to read it. */
  heal(): void {
    this.network.heal()
    this.network.drop((_from, to, message) => {
      const entries = message.type === 'app' ? message.entries : []
      const { format, old } = this.node(to)
      const formats = entries
        .filter(({ type }) => type === 'normal')
        .map(({ data }) => readFormatByte(data))
      old.unreadable.push(...formats.filter((entryFormat) => entryFormat > format))
      return false
    })
  }

  static async start(
    voters: number,
    learners: number,
    formats: readonly number[],
  ): Promise<MixedSwarm> {
    const swarm = new MixedSwarm(voters + learners)
    const servers = swarm.nodes.map(({ id }, index): Server => {
      return { id, address: id, suffrage: index < voters ? 'voter' : 'learner' }
    })
    for (const [index, node] of swarm.nodes.entries()) {
      const { logStore, snapshotStore } = node
      await swarm.settled(Raft.bootstrap({ logStore, snapshotStore }, servers))
      await swarm.startNode(node.id, formats[index] ?? FIRST_FORMAT)
    }
    const actions = swarm.nodes.map(({ id }, index) =>
      create.node(nodeDraft(id, index < voters ? swarm.#asManager(id, 0) : {})),
    )
    const object = clusterDraft({ format: FIRST_FORMAT, rootPublicKey: swarm.#root.publicKey })
    await swarm.write({ type: 'create', table: 'cluster', object }, ...actions)
    return swarm
  }

  node(id: string): MixedNode {
    return defined(
      this.nodes.find((node) => node.id === id),
      id,
    )
  }

  /** Starts a node with a release that reads `format`. */
  async startNode(id: string, format: number): Promise<void> {
    const node = this.node(id)
    node.format = format
    node.old = new LegacyStateMachine()
    node.machine = format === FIRST_FORMAT ? node.old.inner : new StoreStateMachine()
    const stateMachine = format === FIRST_FORMAT ? node.old : node.machine
    const formats = this.#buildFormats(node)
    const wire = this.network.transport(id)
    const { clock } = this
    const gates = (): Transport => {
      const proofs = this.#buildProofs(node)
      const term = (): number => node.raft?.term ?? 0
      const inner = new FormatGate(wire, formats)
      const histories = new HistoryWatch({ store: node.machine.store, formats, clock, term })
      node.histories = histories
      const components = { proofs, formats, histories, term, clock, log: silentLogger }
      return new AuthorityGate({ transport: inner, ...components })
    }
    const transport = format === FIRST_FORMAT ? wire : gates()
    const { logStore, snapshotStore } = node
    const components = {
      clock,
      random: seededRandom(Number(id.slice(1)) + clock.monotonicMs()),
      log: silentLogger,
    }
    const raft = await Raft.open(
      { ...components, logStore, snapshotStore, transport, stateMachine },
      { id, address: id, snapshotThreshold: 15, trailingEntries: 5 },
    )
    node.raft = raft
    if (format === LATEST_FORMAT) this.#addFormatLoop(node, formats)
    for (const listener of this.#listeners) listener()
  }

  async stopNode(id: string): Promise<void> {
    const node = this.node(id)
    const { raft } = node
    if (node.switch !== undefined)
      await this.settled(Promise.resolve(node.switch[Symbol.asyncDispose]()))
    node.raft = undefined
    node.switch = undefined
    this.network.crash(id)
    if (raft !== undefined) await this.settled(raft.shutdown())
  }

  get leader(): MixedNode | undefined {
    return this.nodes.find(({ raft }) => raft?.role === 'leader')
  }

  /** Promotes a learner to a manager and a voter. */
  async promote(id: string): Promise<void> {
    const leader = await this.#awaitLeader()
    await this.#setRole(id, this.#asManager(id, leader.machine.store.index))
    await this.settled(defined(leader.raft, id).addVoter(id, id, { force: true }))
  }

  /** Demotes a manager to a worker and a learner. */
  async demote(id: string): Promise<void> {
    const leader = await this.#awaitLeader()
    await this.#setRole(id, { spec: { Role: 'worker', Availability: 'active' } })
    await this.settled(defined(leader.raft, id).demoteVoter(id))
  }

  /** Proposes on the leader, in the leader's current format. */
  async write(...actions: readonly Action[]): Promise<void> {
    const node = await this.#awaitLeader()
    this.#requests += 1
    const format = formatOf(node.machine.store)
    const data = encodeTransaction(transactionOf(`w${this.#requests}`, actions), { format })
    await this.settled(Promise.allSettled([node.raft?.apply(data, { timeoutMs: 3_000 })]))
  }

  /** Like `write`, but does nothing if there is no leader. */
  async maybeWrite(...actions: readonly Action[]): Promise<void> {
    if (this.leader !== undefined) await this.write(...actions)
  }

  async until(condition: () => boolean, description: string): Promise<void> {
    const isMet = await this.clock.advanceUntil(condition, TIMEOUT_MS)
    if (!isMet) throw new Error(`timed out waiting for ${description}`)
  }

  async settled<T>(work: Promise<T>): Promise<T> {
    let isSettled = false
    const watched = work.finally(() => (isSettled = true))
    watched.catch(() => {})
    await this.until(() => isSettled, 'the promise to settle')
    return watched
  }

  /** Stops all nodes. Returns the formats that old replicas received but could not read. */
  async stopAll(): Promise<readonly number[]> {
    for (const { id, raft } of this.nodes) if (raft !== undefined) await this.stopNode(id)
    return this.nodes.flatMap(({ old }) => old.unreadable)
  }

  async #awaitLeader(): Promise<MixedNode> {
    await this.until(() => this.leader !== undefined, 'a leader')
    return defined(this.leader, 'leader')
  }

  #asManager(id: string, serial: number): Partial<Draft<Node>> {
    const certificate = issueCertificate(this.#root, {
      peerId: `peer-${id}`,
      role: 'manager',
      serial,
    })
    return { spec: { Role: 'manager', Availability: 'active' }, certificate }
  }

  async #setRole(id: string, fields: Partial<Draft<Node>>): Promise<void> {
    const { machine } = await this.#awaitLeader()
    const { version } = defined(machine.store.get('nodes', id), id).meta
    await this.write({ type: 'update', table: 'nodes', object: nodeDraft(id, fields), version })
  }

  /**
   * Builds the node's `ManagerProofs` on a fake mesh, whose requests have a small delay and are
   * subject to the network's partitions.
   */
  #buildProofs(self: MixedNode): ManagerProofs {
    self.handlers = new Map()
    const { clock, network } = this
    const mesh: Pick<Mesh, 'handle' | 'request'> = {
      handle: (method, handler) =>
        void self.handlers.set(
          method.name,
          guarded(method, () => false, handler),
        ),
      request: fakeRequest(async (to, method, body) => {
        await network.carry()
        const { raft, handlers } = this.node(to)
        const handler = raft && !network.isCut(self.id, to) ? handlers.get(method) : undefined
        if (handler === undefined) throw new SwarmError('UNAVAILABLE', `node ${to}: no answer`)
        return handler(body, self.id)
      }),
    }
    const members = this.nodes.map(({ id }) => ({
      nodeId: id,
      peerId: `peer-${id}`,
      addresses: [],
    }))
    const rootPublicKey = Buffer.from(this.#root.publicKey).toString('base64')
    return new ManagerProofs(
      { store: self.machine.store, mesh, clock, log: silentLogger },
      { version: FIRST_FORMAT, nodeId: self.id, rootPublicKey, members },
    )
  }

  /**
   * Builds the node's `MemberFormats` on a fake mesh, whose links follow the simulated network and
   * whose peers report the format that they read.
   */
  #buildFormats(self: MixedNode): MemberFormats {
    const linked = (id: string): number | undefined => {
      const isLinked = this.node(id).raft !== undefined && !this.network.isCut(self.id, id)
      return isLinked ? this.node(id).format : undefined
    }
    const peers = () =>
      this.nodes.flatMap(({ id, raft, format }) => {
        if (id === self.id || raft === undefined) return []
        return { nodeId: id, reachable: true, sinceMs: 0, link: 'up' as const, format }
      })
    const mesh = { peers, raft: { formatOf: linked } }
    const { store } = self.machine
    return new MemberFormats({ mesh, store }, self.id)
  }

  #addFormatLoop(node: MixedNode, formats: MemberFormats): void {
    const { raft } = node
    if (raft === undefined) return
    const propose: Proposer['propose'] = (actions, options) => {
      this.#requests += 1
      const transaction = transactionOf(`s${this.#requests}`, actions)
      const format = actions.find((action) => action.type === 'raiseFormat')?.format
      return raft.apply(
        encodeTransaction(transaction, { format: defined(format, 'format') }),
        options,
      )
    }
    const { store } = node.machine
    const loop = formatLoop({
      store,
      mesh: { onPeer: (listener) => this.#onPeer(listener) },
      raft,
      proposer: { propose },
      formats,
      exclusive: (work) => work(),
      log: silentLogger,
    })
    node.switch = testLoops({ store, raft, clock: this.clock }).add(loop)
  }

  #onPeer(listener: (peer: never) => void): () => void {
    const notify = (): void => listener(undefined as never)
    this.#listeners.add(notify)
    return () => this.#listeners.delete(notify)
  }
}

/** Transfers leadership to `id`, which must run the newest release. */
export async function makeLeader(swarm: MixedSwarm, id: string): Promise<FormatSwitch> {
  await swarm.until(() => swarm.leader !== undefined, 'a leader')
  const { leader } = swarm
  if (leader?.id !== id) await swarm.settled(defined(leader?.raft, 'leader').transferLeadership(id))
  await swarm.until(() => swarm.node(id).switch?.body !== undefined, `${id} to lead`)
  return defined(swarm.node(id).switch?.body, 'switch')
}
