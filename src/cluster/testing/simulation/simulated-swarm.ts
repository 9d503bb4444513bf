/** A swarm of simulated nodes, and the counters that the simulation reports. */
import type { Connection } from '@libp2p/interface'
import { errorText } from '../../../base/errors.ts'
import type { Logger } from '../../../base/log.ts'
import type { SwarmMember } from '../../member.ts'
import { SimulatedDisks } from './simulated-disks.ts'
import { SimulatedNode } from './simulated-node.ts'
import { machineIp } from '../../../mesh/testing/simulation/simulated-meshes.ts'
import { SimulatedNetwork } from '../../../mesh/testing/simulation/simulated-network.ts'
import type { CpuCosts } from '../../../mesh/testing/simulation/simulated-process.ts'
import { Simulation } from '../../../mesh/testing/simulation/simulation.ts'
import { Rng } from '../../../raft/testing/sim/rng.ts'

// A node imports these on first use, and virtual time would not wait for the disk.
await import('../../../mesh/join/join-client.ts')
await import('../../../mesh/mesh.ts')
await import('../../member.ts')

export const MANAGERS = 3

export interface SwarmOptions {
  readonly seed: number
  readonly nodes: number
  readonly managerCpu: CpuCosts
  readonly workerCpu: CpuCosts
  /** The shortest one-way latency between two nodes. */
  readonly latencyMs: number
  /** Receives the nodes' log lines from the info level up. */
  readonly onLog?: ((line: object) => void) | undefined
}

/** What has happened since the counters were last reset. */
export class Counters {
  /** Number of times that a node became the leader. */
  elections = 0
  /** Number of times that a node lost a peer that was running and not behind a partition. */
  falseAlarms = 0
  /** The false alarms in which the node's own link broke. The others came from a hub. */
  lostLinks = 0
  /** Number of times that the leader marked such a peer as down. */
  markedDown = 0
  /** By node. Both ends count each handshake, including those that fail halfway. */
  readonly handshakes = new Map<SimulatedNode, number>()
  /** By worker, the most peers that it was connected to at once. */
  readonly peakLinks = new Map<SimulatedNode, number>()
}

export class SimulatedSwarm implements Disposable {
  readonly simulation = new Simulation()
  readonly network: SimulatedNetwork
  readonly nodes: readonly SimulatedNode[]
  /** The source of the scenario's own choices. */
  readonly rng: Rng
  /** The errors that nodes have logged. */
  readonly errors: string[] = []
  counters = new Counters()
  readonly #options: SwarmOptions
  readonly #disks = new SimulatedDisks(this.simulation)
  readonly #byId = new Map<string, SimulatedNode>()
  /** By node, the open connections of its current process. */
  readonly #connections = new Map<SimulatedNode, Set<Connection>>()

  constructor(options: SwarmOptions) {
    const { seed, latencyMs } = options
    this.#options = options
    this.rng = new Rng(seed, 'scenario')
    this.network = new SimulatedNetwork(this.simulation, new Rng(seed, 'network').random, latencyMs)
    this.nodes = Array.from({ length: options.nodes }, (_, number) => this.#createNode(number))
  }

  get managers(): readonly SimulatedNode[] {
    return this.nodes.slice(0, MANAGERS)
  }

  get workers(): readonly SimulatedNode[] {
    return this.nodes.slice(MANAGERS)
  }

  get running(): readonly SimulatedNode[] {
    return this.nodes.filter(({ member }) => member !== undefined)
  }

  /** The leader, if there is exactly one. */
  get leader(): SimulatedNode | undefined {
    const leaders = this.managers.filter(({ member }) => member?.raft.role === 'leader')
    return leaders.length === 1 ? leaders[0] : undefined
  }

  /** Returns the number of peers that a running node is connected to. */
  linkCount(node: SimulatedNode): number {
    return this.#linkedPeers(node).size
  }

  cutPower(node: SimulatedNode): void {
    node.cutPower()
    this.#connections.delete(node)
  }

  resetCounters(): void {
    this.counters = new Counters()
    for (const node of this.running) this.counters.peakLinks.set(node, this.linkCount(node))
  }

  [Symbol.dispose](): void {
    this.#disks[Symbol.dispose]()
  }

  #createNode(number: number): SimulatedNode {
    const { seed, managerCpu, workerCpu } = this.#options
    const isManager = number < MANAGERS
    const name = `${isManager ? 'manager' : 'worker'}-${number}`
    const { random } = new Rng(seed, name)
    const observer = {
      onHandshake: () => {
        const { handshakes } = this.counters
        handshakes.set(node, (handshakes.get(node) ?? 0) + 1)
      },
      onConnection: (connection: Connection) => this.#onConnection(node, connection),
      onMember: (member: SwarmMember) => this.#onMember(node, member),
    }
    const disk = this.#disks.add(name, random)
    const node: SimulatedNode = new SimulatedNode(
      { network: this.network, disk, random, log: this.#logger({ node: name }), observer },
      { name, ip: machineIp(number), costs: isManager ? managerCpu : workerCpu },
    )
    return node
  }

  #onConnection(node: SimulatedNode, connection: Connection): void {
    const connections = this.#connections.get(node) ?? new Set()
    this.#connections.set(node, connections.add(connection))
    // Forget it only after the mesh has reported the loss, so that it counts as a lost link.
    connection.addEventListener('close', () => queueMicrotask(() => connections.delete(connection)))
    const { peakLinks } = this.counters
    const peak = peakLinks.get(node) ?? 0
    // Managers are linked to everyone, and counting that is slow.
    if (this.managers.includes(node)) return
    if (connections.size > peak) peakLinks.set(node, Math.max(peak, this.linkCount(node)))
  }

  #onMember(node: SimulatedNode, { nodeId, raft, mesh, store }: SwarmMember): void {
    this.#byId.set(nodeId, node)
    let ledTerm = 0
    raft.onLeadership(() => {
      if (raft.role !== 'leader' || raft.term === ledTerm) return
      ledTerm = raft.term
      this.counters.elections += 1
    })
    store.onCommit((commit) => {
      if (raft.role !== 'leader' || commit.type !== 'changes') return
      for (const { table, id, before, after } of commit.changes) {
        if (table !== 'nodes' || !this.#isHealthyPeer(node, id)) continue
        if (before?.status.state !== 'down' && after?.status.state === 'down')
          this.counters.markedDown += 1
      }
    })
    mesh.onPeer(({ nodeId: id, reachable }) => {
      if (reachable || !this.#isHealthyPeer(node, id)) return
      this.counters.falseAlarms += 1
      if (this.#linkedPeers(node).has(store.get('nodes', id)?.peerId ?? ''))
        this.counters.lostLinks += 1
    })
  }

  #linkedPeers(node: SimulatedNode): ReadonlySet<string> {
    const connections = this.#connections.get(node) ?? []
    return new Set(Array.from(connections, ({ remotePeer }) => remotePeer.toString()))
  }

  #isHealthyPeer(node: SimulatedNode, peerId: string): boolean {
    const peer = this.#byId.get(peerId)
    return peer?.member !== undefined && !this.network.isBlocked(node.ip, peer.ip)
  }

  #logger(bindings: object): Logger {
    const { onLog } = this.#options
    const write = (level: string) => (fields: object, message: string) =>
      onLog?.({ timeMs: Math.round(this.simulation.nowMs), level, message, ...bindings, ...fields })
    const logger: Logger = {
      debug: () => {},
      info: write('info'),
      warn: write('warn'),
      error: (fields, message) => {
        write('error')(fields, message)
        const cause = 'err' in fields ? `: ${errorText(fields.err)}` : ''
        this.errors.push(`${JSON.stringify(bindings)} ${message}${cause}`)
      },
      // Each node has a child logger for each peer, which is worth its memory only when logging.
      child: (more) => (onLog === undefined ? logger : this.#logger({ ...bindings, ...more })),
    }
    return logger
  }
}
