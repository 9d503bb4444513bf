/**
 * Swarms of several releases for tests: real Raft, stores and gates on a simulated network. A node
 * of the first release reads format 1 only, and has no gates. Only the newest raises the format.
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
import { encodeTransaction, formatIn } from '../../store/transactions/codec.ts'
import { FORMAT_FIRST, FORMAT_NEWEST, formatOf } from '../../store/format.ts'
import { StoreStateMachine } from '../../store/state-machine.ts'
import { clusterDraft, nodeDraft, transactionOf } from '../../store/testing/fixtures.ts'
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
import { FormatSwitch } from '../upgrade/format-switch.ts'
import { HistoryWatch } from '../links/history-watch.ts'
import { ManagerProofs } from '../roles/manager-proofs.ts'
import { MemberFormats } from '../upgrade/member-formats.ts'

/** How long `until` waits at most, simulated milliseconds. */
const LIMIT_MS = 120_000

/** A replica of the first release: it must never meet anything that it would skip. */
class OldMachine implements StateMachine<TransactionResult> {
  readonly inner = new StoreStateMachine()
  readonly met: number[] = []

  apply(entries: readonly CommittedEntry[]): readonly TransactionResult[] {
    for (const { data } of entries)
      if (formatIn(data) !== FORMAT_FIRST) this.met.push(formatIn(data))
    return this.inner.apply(entries)
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return this.inner.snapshot()
  }

  async restore(source: AsyncIterable<Uint8Array>, index: number): Promise<void> {
    await this.inner.restore(source, index)
    if (formatOf(this.inner.store) !== FORMAT_FIRST) this.met.push(formatOf(this.inner.store))
  }
}

type Handler = (body: unknown, nodeId: string) => Promise<unknown>

/** One node: its disks, and what runs on them. */
export class Place {
  readonly id: string
  readonly logStore = new MemoryLogStore()
  readonly snapshotStore = new MemorySnapshotStore()
  format = FORMAT_FIRST
  raft: Raft<TransactionResult> | undefined
  old = new OldMachine()
  machine = this.old.inner
  switch: FormatSwitch | undefined
  histories: HistoryWatch | undefined
  /** What it answers to requests. */
  handlers = new Map<string, Handler>()

  constructor(id: string) {
    this.id = id
  }
}

/** `n1`, `n2`, … of which the first are voters. */
export class MixedSwarm {
  readonly clock = new SimulatedClock()
  readonly network = new MemoryNetwork(this.clock)
  readonly places: readonly Place[]
  readonly #root = signingKey(seededRandom(1).bytes(32))
  readonly #listeners = new Set<() => void>()
  #requests = 0

  private constructor(size: number) {
    this.places = Array.from({ length: size }, (_, index) => new Place(`n${index + 1}`))
    this.heal()
  }

  /** All links work; what old members are sent is looked at. */
  heal(): void {
    this.network.heal()
    this.network.drop((_from, to, message) => {
      const entries = message.type === 'app' ? message.entries : []
      const { format, old } = this.place(to)
      const formats = entries
        .filter(({ type }) => type === 'normal')
        .map(({ data }) => formatIn(data))
      old.met.push(...formats.filter((one) => one > format))
      return false
    })
  }

  static async start(
    voters: number,
    learners: number,
    formats: readonly number[],
  ): Promise<MixedSwarm> {
    const swarm = new MixedSwarm(voters + learners)
    const servers = swarm.places.map(({ id }, index): Server => {
      return { id, address: id, suffrage: index < voters ? 'voter' : 'learner' }
    })
    for (const [index, place] of swarm.places.entries()) {
      const { logStore, snapshotStore } = place
      await swarm.settled(Raft.bootstrap({ logStore, snapshotStore }, servers))
      await swarm.up(place.id, formats[index] ?? FORMAT_FIRST)
    }
    const actions = swarm.places.map(({ id }, index) =>
      create.node(nodeDraft(id, index < voters ? swarm.#asManager(id, 0) : {})),
    )
    const object = clusterDraft({ rootPublicKey: swarm.#root.publicKey })
    await swarm.write({ type: 'create', table: 'cluster', object }, ...actions)
    return swarm
  }

  place(id: string): Place {
    return defined(
      this.places.find((place) => place.id === id),
      id,
    )
  }

  /** Starts a node with a release that reads `format`. */
  async up(id: string, format: number): Promise<void> {
    const place = this.place(id)
    place.format = format
    place.old = new OldMachine()
    place.machine = format === FORMAT_FIRST ? place.old.inner : new StoreStateMachine()
    const stateMachine = format === FORMAT_FIRST ? place.old : place.machine
    const formats = this.#formatsOf(place)
    const wire = this.network.transport(id)
    const { clock } = this
    const gates = (): Transport => {
      const proofs = this.#proofsOf(place)
      const term = (): number => place.raft?.term ?? 0
      const inner = new FormatGate(wire, formats)
      const histories = new HistoryWatch({ store: place.machine.store, formats, clock, term })
      place.histories = histories
      const parts = { proofs, formats, histories, term, clock, log: silentLogger }
      return new AuthorityGate({ transport: inner, ...parts })
    }
    const transport = format === FORMAT_FIRST ? wire : gates()
    const { logStore, snapshotStore } = place
    const parts = {
      clock,
      random: seededRandom(Number(id.slice(1)) + clock.monotonicMs()),
      log: silentLogger,
    }
    const raft = await Raft.open(
      { ...parts, logStore, snapshotStore, transport, stateMachine },
      { id, address: id, snapshotThreshold: 15, trailingEntries: 5 },
    )
    place.raft = raft
    if (format === FORMAT_NEWEST) raft.onLeadership(() => this.#follow(place, formats))
    for (const listener of this.#listeners) listener()
  }

  async down(id: string): Promise<void> {
    const place = this.place(id)
    const { raft } = place
    if (place.switch !== undefined) await this.settled(place.switch.stop())
    place.raft = undefined
    place.switch = undefined
    this.network.crash(id)
    if (raft !== undefined) await this.settled(raft.shutdown())
  }

  get leader(): Place | undefined {
    return this.places.find(({ raft }) => raft?.role === 'leader')
  }

  /** Makes a learner a manager, and a voter. */
  async promote(id: string): Promise<void> {
    const leader = await this.#led()
    await this.#setRole(id, this.#asManager(id, leader.machine.store.index))
    await this.settled(defined(leader.raft, id).addVoter(id, id, { force: true }))
  }

  /** Makes a manager a worker, and a learner. */
  async demote(id: string): Promise<void> {
    const leader = await this.#led()
    await this.#setRole(id, { spec: { Role: 'worker', Availability: 'active' } })
    await this.settled(defined(leader.raft, id).demoteVoter(id))
  }

  /** Proposes at the leader, if there is one, in the format that is in force there. */
  async write(...actions: readonly Action[]): Promise<void> {
    const place = await this.#led()
    this.#requests += 1
    const format = formatOf(place.machine.store)
    const data = encodeTransaction(transactionOf(`w${this.#requests}`, actions), { format })
    await this.settled(Promise.allSettled([place.raft?.apply(data, { timeoutMs: 3_000 })]))
  }

  /** As `write`, unless there is no leader just now. */
  async maybeWrite(...actions: readonly Action[]): Promise<void> {
    if (this.leader !== undefined) await this.write(...actions)
  }

  async until(condition: () => boolean, what: string): Promise<void> {
    const holds = await this.clock.advanceUntil(condition, LIMIT_MS)
    if (!holds) throw new Error(`waited in vain for ${what}`)
  }

  async settled<T>(work: Promise<T>): Promise<T> {
    let isOver = false
    const watched = work.finally(() => (isOver = true))
    watched.catch(() => {})
    await this.until(() => isOver, 'an outcome')
    return watched
  }

  /** Ends all; gives what old replicas met that they must not. */
  async end(): Promise<readonly number[]> {
    for (const { id, raft } of this.places) if (raft !== undefined) await this.down(id)
    return this.places.flatMap(({ old }) => old.met)
  }

  async #led(): Promise<Place> {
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
    const { machine } = await this.#led()
    const { version } = defined(machine.store.get('nodes', id), id).meta
    await this.write({ type: 'update', table: 'nodes', object: nodeDraft(id, fields), version })
  }

  /** Requests take a moment, and reach whom the network reaches. */
  #proofsOf(self: Place): ManagerProofs {
    self.handlers = new Map()
    const { clock, network } = this
    const mesh = {
      handle: (method: string, handler: Handler) => void self.handlers.set(method, handler),
      request: async (to: string, method: string, body: unknown) => {
        await network.carry()
        const { raft, handlers } = this.place(to)
        const handler = raft && !network.isCut(self.id, to) ? handlers.get(method) : undefined
        if (handler === undefined) throw new SwarmError('UNAVAILABLE', `node ${to}: no answer`)
        return handler(body, self.id)
      },
    }
    const members = this.places.map(({ id }) => ({
      nodeId: id,
      peerId: `peer-${id}`,
      addresses: [],
    }))
    const rootPublicKey = Buffer.from(this.#root.publicKey).toString('base64')
    return new ManagerProofs(
      { store: self.machine.store, mesh, clock, log: silentLogger },
      { version: FORMAT_FIRST, nodeId: self.id, rootPublicKey, members },
    )
  }

  /** Links are as the network is, and each end says what it reads. */
  #formatsOf(self: Place): MemberFormats {
    const linked = (id: string): number | undefined => {
      const isLinked = this.place(id).raft !== undefined && !this.network.isCut(self.id, id)
      return isLinked ? this.place(id).format : undefined
    }
    const peers = () =>
      this.places.flatMap(({ id, raft, format }) => {
        if (id === self.id || raft === undefined) return []
        return { nodeId: id, reachable: true, sinceMs: 0, format }
      })
    const mesh = { peers, raft: { formatOf: linked } }
    const { store } = self.machine
    return new MemberFormats({ mesh, store }, self.id)
  }

  #follow(place: Place, formats: MemberFormats): void {
    const { raft } = place
    if (raft === undefined) return
    if (raft.role !== 'leader') {
      void place.switch?.stop()
      place.switch = undefined
      return
    }
    if (place.switch !== undefined) return
    const propose: Proposer['propose'] = (actions, options) => {
      this.#requests += 1
      const transaction = transactionOf(`s${this.#requests}`, actions)
      const format = actions.find((action) => action.type === 'raiseFormat')?.format
      return raft.apply(
        encodeTransaction(transaction, { format: defined(format, 'format') }),
        options,
      )
    }
    place.switch = new FormatSwitch({
      store: place.machine.store,
      mesh: { onPeer: (listener) => this.#onPeer(listener) },
      raft,
      proposer: { propose },
      formats,
      exclusive: (work) => work(),
      clock: this.clock,
      random: seededRandom(1),
      log: silentLogger,
    })
    place.switch.start()
  }

  #onPeer(listener: (peer: never) => void): () => void {
    const tell = (): void => listener(undefined as never)
    this.#listeners.add(tell)
    return () => this.#listeners.delete(tell)
  }
}

/** Makes `id` lead, which has the newest release. */
export async function led(swarm: MixedSwarm, id: string): Promise<FormatSwitch> {
  await swarm.until(() => swarm.leader !== undefined, 'a leader')
  const { leader } = swarm
  if (leader?.id !== id) await swarm.settled(defined(leader?.raft, 'leader').transferLeadership(id))
  await swarm.until(() => swarm.place(id).switch !== undefined, `${id} to lead`)
  return defined(swarm.place(id).switch, 'switch')
}
