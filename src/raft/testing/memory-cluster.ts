/**
 * An in-process cluster on a simulated clock, for tests. Servers can be partitioned, crash and
 * restart from their stored state. The state machine records every command, so that any two members
 * can be compared.
 */
import { assert, defined } from '../base/assert.ts'
import { silentLogger } from '../base/log.ts'
import { seededRandom } from '../base/random.ts'
import { MemoryLogStore } from '../storage/memory-log-store.ts'
import { MemorySnapshotStore } from '../storage/memory-snapshot-store.ts'
import type { LogStore, SnapshotStore } from '../storage/interfaces.ts'
import { MemoryNetwork } from '../runtime/in-memory/memory-transport.ts'
import type { MetricsSink } from '../runtime/observability/metrics.ts'
import type { RaftOptions } from '../runtime/options.ts'
import type {
  CommittedEntry,
  Configuration,
  Server,
  ServerId,
  StateMachine,
} from '../runtime/interfaces.ts'
import { Raft } from '../runtime/raft.ts'
import { SimulatedClock } from '../runtime/in-memory/simulated-clock.ts'

/** Timeout for `until`, in simulated time. */
const WAIT_TIMEOUT_MS = 60_000

/** Records every command in order, and responds with the number recorded so far. */
export class ListMachine implements StateMachine<number> {
  commands: string[] = []
  /** Server IDs from the most recently reported configuration. */
  members: readonly string[] = []
  restores = 0

  apply(entries: readonly CommittedEntry[]): readonly number[] {
    return entries.map(({ data }) => this.commands.push(new TextDecoder().decode(data)))
  }

  configurationChanged({ servers }: Configuration): void {
    this.members = servers.map(({ id }) => id).toSorted()
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    const view = [...this.commands]
    for (const command of view) yield new TextEncoder().encode(`${command}\n`)
  }

  async restore(source: AsyncIterable<Uint8Array>): Promise<void> {
    const decoder = new TextDecoder()
    let text = ''
    for await (const chunk of source) text += decoder.decode(chunk, { stream: true })
    this.commands = text.split('\n').slice(0, -1)
    this.restores += 1
  }
}

/** One member of the test cluster, whether running or not. */
interface ClusterNode extends NodeStores {
  readonly id: ServerId
  /** The running member, or `undefined` while it is down. */
  raft: Raft<number> | undefined
  machine: ListMachine
}

interface MemoryClusterOptions {
  readonly raft?: Partial<RaftOptions>
  readonly seed?: number
  /** Ratio of real to simulated time. Defaults to 0; raise it when using real disks. */
  readonly pace?: number
  /** Receives the metrics of all members. */
  readonly metrics?: MetricsSink
  /** Creates a member's stores. Defaults to in-memory stores. */
  readonly stores?: (id: ServerId, clock: SimulatedClock) => NodeStores
}

interface NodeStores {
  readonly logStore: LogStore
  readonly snapshotStore: SnapshotStore
}

/** A simulated cluster. */
export class MemoryCluster implements AsyncDisposable {
  readonly clock: SimulatedClock
  readonly network: MemoryNetwork
  readonly nodes = new Map<ServerId, ClusterNode>()
  readonly #options: MemoryClusterOptions
  #seed: number

  constructor(options: MemoryClusterOptions = {}) {
    this.clock = new SimulatedClock({ pace: options.pace ?? 0 })
    this.network = new MemoryNetwork(this.clock)
    this.#options = options
    this.#seed = options.seed ?? 1
  }

  /** Starts voters `n1` … `n<count>` and waits for a leader. */
  static async start(count: number, options: MemoryClusterOptions = {}): Promise<MemoryCluster> {
    const cluster = new MemoryCluster(options)
    const ids = Array.from({ length: count }, (_, position) => `n${position + 1}`)
    const servers = ids.map((id): Server => ({ id, address: `at-${id}`, suffrage: 'voter' }))
    for (const id of ids) await cluster.settled(Raft.bootstrap(cluster.node(id), servers))
    for (const id of ids) await cluster.settled(cluster.up(id))
    await cluster.leader()
    return cluster
  }

  /** Returns the node for `id`, creating it if necessary. */
  node(id: ServerId): ClusterNode {
    const existing = this.nodes.get(id)
    if (existing !== undefined) return existing
    const stores = this.#options.stores?.(id, this.clock) ?? {
      logStore: new MemoryLogStore(),
      snapshotStore: new MemorySnapshotStore(),
    }
    const node: ClusterNode = { id, ...stores, raft: undefined, machine: new ListMachine() }
    this.nodes.set(id, node)
    return node
  }

  /** Starts `id` from its stored state. */
  async up(id: ServerId): Promise<Raft<number>> {
    const node = this.node(id)
    assert(node.raft === undefined, `${id} is already running`)
    node.machine = new ListMachine()
    this.#seed += 1
    const random = seededRandom(this.#seed)
    const transport = this.network.transport(id)
    const { clock } = this
    const { logStore, snapshotStore, machine: stateMachine } = node
    const stores = { logStore, snapshotStore }
    const { metrics } = this.#options
    const parts = { ...stores, transport, stateMachine, clock, random, log: silentLogger }
    node.raft = await Raft.open(metrics === undefined ? parts : { ...parts, metrics }, {
      id,
      address: `at-${id}`,
      ...this.#options.raft,
    })
    return node.raft
  }

  /** Stops `id`. If `closed` is set, the others see its connections close. */
  async down(id: ServerId, options: { readonly closed?: boolean } = {}): Promise<void> {
    const node = this.node(id)
    const raft = defined(node.raft, id)
    node.raft = undefined
    if (options.closed === true) this.network.crash(id)
    await raft.shutdown()
  }

  raft(id: ServerId): Raft<number> {
    return defined(this.node(id).raft, id)
  }

  get running(): readonly Raft<number>[] {
    return [...this.nodes.values()].flatMap(({ raft }) => (raft === undefined ? [] : [raft]))
  }

  /** Advances the clock until `condition` holds. */
  async until(condition: () => boolean, description: string): Promise<void> {
    assert(
      await this.clock.advanceUntil(condition, WAIT_TIMEOUT_MS),
      `timed out after ${WAIT_TIMEOUT_MS} ms waiting for ${description}`,
    )
  }

  /** Waits until all running members in `ids` (by default, all) agree on a leader among them. */
  async leader(ids?: readonly ServerId[]): Promise<Raft<number>> {
    const candidates = (): readonly Raft<number>[] =>
      this.running.filter(({ id }) => ids === undefined || ids.includes(id))
    const agreedLeader = (): Raft<number> | undefined => {
      const leader = candidates().find(({ role }) => role === 'leader')
      return candidates().every((raft) => raft.leader === leader?.id) ? leader : undefined
    }
    await this.until(() => agreedLeader() !== undefined, 'a leader')
    return defined(agreedLeader(), 'leader')
  }

  /** Applies `commands` through `raft`, advancing the clock as needed. */
  async apply(raft: Raft<number>, commands: readonly string[]): Promise<void> {
    const all = Promise.all(
      commands.map((command) => raft.apply(new TextEncoder().encode(command))),
    )
    await this.settled(all)
  }

  /** Advances the clock until `promise` settles, and returns its result. */
  async settled<T>(promise: Promise<T>): Promise<T> {
    let done = false
    const tracked = promise.finally(() => {
      done = true
    })
    tracked.catch(() => {})
    await this.until(() => done, 'the promise to settle')
    return tracked
  }

  /** Waits until every running member has applied all entries of the longest log. */
  async converged(ids?: readonly ServerId[]): Promise<void> {
    const candidates = this.running.filter(({ id }) => ids === undefined || ids.includes(id))
    await this.until(() => {
      const last = Math.max(...candidates.map(({ lastIndex }) => lastIndex))
      return candidates.every(({ appliedIndex }) => appliedIndex === last)
    }, 'convergence')
  }

  /** The commands that `id` has applied. */
  commands(id: ServerId): readonly string[] {
    return this.node(id).machine.commands
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const raft of this.running) await raft.shutdown()
  }
}
