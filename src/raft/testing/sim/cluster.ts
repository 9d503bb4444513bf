/** Tracks all nodes of a simulation, including permanently removed ones, and the current leader. */
import { AssertionError } from '../../base/assert.ts'
import type { PeerId } from '../../core/log/entry.ts'
import type { Server } from '../../runtime/interfaces.ts'
import { Rng } from './rng.ts'
import type { EventLoop } from './environment/event-loop.ts'
import { SimDisk, type DiskProfile, type DiskObserver } from './environment/sim-disk.ts'
import type { SimNetwork } from './environment/sim-network.ts'
import { SimNode, type NodeEnvironment } from './environment/sim-node.ts'
import type { Target } from './scenarios/actions.ts'

/** Maximum number of nodes in a run, including permanently removed ones. */
const NODES_MAX = 14

interface ClusterComponents {
  readonly environment: NodeEnvironment
  readonly diskProfile: DiskProfile
  readonly diskObserver: DiskObserver
}

export class Cluster {
  readonly #components: ClusterComponents
  readonly #nodes: SimNode[] = []
  readonly #byNumber = new Map<PeerId, SimNode>()
  readonly #byId = new Map<string, SimNode>()

  constructor(components: ClusterComponents) {
    this.#components = components
  }

  get loop(): EventLoop {
    return this.#components.environment.loop
  }

  get network(): SimNetwork {
    return this.#components.environment.network
  }

  get all(): readonly SimNode[] {
    return this.#nodes
  }

  /** Nodes that have not been decommissioned or lost their disk. */
  get activeNodes(): readonly SimNode[] {
    return this.#nodes.filter(({ isGone }) => !isGone)
  }

  /**
   * The current leader. If several nodes believe that they are the leader, the one with the highest
   * term.
   */
  get leader(): SimNode | undefined {
    let leader: SimNode | undefined
    for (const node of this.#nodes) {
      if (!node.isLeader) continue
      if ((leader?.raft?.term ?? -1) < (node.raft?.term ?? 0)) leader = node
    }
    return leader
  }

  get isFull(): boolean {
    return this.#nodes.length >= NODES_MAX
  }

  find(target: Target): SimNode | undefined {
    if (target === 'leader') return this.leader
    const { activeNodes } = this
    return activeNodes[target % activeNodes.length]
  }

  byNumber(number: PeerId): SimNode | undefined {
    return this.#byNumber.get(number)
  }

  byId(id: string): SimNode | undefined {
    return this.#byId.get(id)
  }

  /** Creates a node with an empty disk and an unused ID. */
  create(): SimNode {
    const id = `n${this.#nodes.length + 1}`
    const { environment, diskProfile, diskObserver } = this.#components
    const disk = new SimDisk(id, {
      loop: environment.loop,
      rng: new Rng(environment.seed, `disk ${id}`),
      profile: diskProfile,
      observer: diskObserver,
    })
    const node = new SimNode(id, disk, environment)
    this.#nodes.push(node)
    this.#byNumber.set(node.number, node)
    this.#byId.set(id, node)
    return node
  }

  /** Creates and starts the initial members. */
  async bootstrap(voters: number, learners: number): Promise<void> {
    const nodes = Array.from({ length: voters + learners }, () => this.create())
    const servers = nodes.map(({ id }, position): Server => {
      return { id, address: `at-${id}`, suffrage: position < voters ? 'voter' : 'learner' }
    })
    await Promise.all(nodes.map((node) => node.bootstrap(servers)))
    for (const node of nodes) node.start()
  }

  /** Schedules `run` outside of any simulated process. */
  schedule(delayMs: number, run: () => void): void {
    this.loop.after(delayMs, 'script', { run })
  }

  /** Returns a member's disk for the invariant checks, or 'lost' if the member is gone. */
  diskOf(peer: PeerId): SimDisk | 'lost' | undefined {
    const node = this.#byNumber.get(peer)
    return node?.isGone === true ? 'lost' : node?.disk
  }

  /** Like `find`, for a node that must exist. @throws AssertionError if there are no nodes */
  require(target: number): SimNode {
    const node = this.find(target)
    if (node === undefined) throw new AssertionError('there is no node')
    return node
  }
}
