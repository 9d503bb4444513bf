/** Executes the actions of a schedule (client calls and faults) against the current nodes. */
import { at } from '../../../base/assert.ts'
import type { Clients } from './clients.ts'
import type { Cluster } from '../cluster.ts'
import type { MembershipAdmin } from './membership-admin.ts'
import { isOperatorAction } from './operations.ts'
import type { Operators } from './operators.ts'
import { buildBlockRule } from './partitions.ts'
import type { SimNode } from '../environment/sim-node.ts'
import type { Verdict } from '../checks/verdict.ts'
import { expectRaftError } from '../checks/expected-errors.ts'
import type { Action, Target } from './actions.ts'

interface NemesisComponents {
  readonly cluster: Cluster
  readonly clients: Clients
  readonly admin: MembershipAdmin
  readonly operators: Operators
  readonly verdict: Verdict
}

export class Nemesis {
  readonly #components: NemesisComponents
  #partitionSerial = 0
  #packetLossSerial = 0
  /**
   * Set once all faults have ended. Pending timers that would undo a fault must then leave the
   * cluster alone.
   */
  #hasEnded = false

  constructor(components: NemesisComponents) {
    this.#components = components
  }

  /** Ends the fault phase. */
  end(): void {
    this.#hasEnded = true
    this.#components.operators.end()
    this.#components.cluster.network.setPacketLoss(undefined)
  }

  perform(action: Action): void {
    const { cluster, clients, admin, operators, verdict } = this.#components
    verdict.mix(action.type.length)
    if (isOperatorAction(action)) {
      operators.perform(action)
      return
    }
    const { type } = action
    if (type === 'write') this.#withNode(action.target, (node) => clients.write(node, action))
    else if (type === 'read')
      this.#withNode(action.target, (node) => clients.read(node, action.key))
    else if (type === 'member') admin.change(action.change, action.target)
    else if (type === 'loseDisk')
      this.#withNode(action.target, (node) => admin.maybeDestroyDisk(node))
    else if (type === 'blackout') {
      for (const node of cluster.activeNodes) this.#crash(node, action.durationMs)
    } else if (
      type === 'partition' ||
      type === 'clog' ||
      type === 'resetLink' ||
      type === 'lossy'
    ) {
      this.#injectLinkFault(action)
    } else this.#injectNodeFault(action)
  }

  /** Injects a network fault. */
  #injectLinkFault(action: LinkFault): void {
    const { network } = this.#components.cluster
    if (action.type === 'partition') this.#partition(action)
    else if (action.type === 'clog') this.#clog(action)
    else if (action.type === 'lossy') this.#injectPacketLoss(action)
    else this.#withNodePair(action, (from, to) => network.reset(from.id, to.id))
  }

  /** Injects a fault into one node. */
  #injectNodeFault(action: NodeFault): void {
    const { cluster } = this.#components
    this.#withNode(action.target, (node) => {
      switch (action.type) {
        case 'crash':
          this.#crash(node, action.durationMs)
          break
        case 'crashAtWrite':
          node.disk.trap = {
            kind: action.write,
            trigger: () => cluster.schedule(0, () => this.#crash(node, action.durationMs)),
          }
          break
        case 'failWrite':
          node.disk.failNext = true
          break
        case 'pause':
          node.pause(action.durationMs)
          break
        case 'slowDisk':
          node.disk.slowMeanMs = action.meanMs
          cluster.schedule(action.durationMs, () => {
            node.disk.slowMeanMs = 0
          })
          break
        case 'clock':
          node.setClock(action.rate, action.jumpMs)
          break
        case 'transfer':
          this.#transfer(node)
          break
        case 'snapshot':
          node.raft?.snapshot().catch(expectRaftError)
          break
        default:
          action satisfies never
      }
    })
  }

  #withNode(target: Target, callback: (node: SimNode) => void): void {
    const node = this.#components.cluster.find(target)
    if (node !== undefined) callback(node)
  }

  #withNodePair(
    { from, to }: { readonly from: Target; readonly to: Target },
    callback: (from: SimNode, to: SimNode) => void,
  ): void {
    this.#withNode(from, (a) => {
      this.#withNode(to, (b) => {
        if (a !== b) callback(a, b)
      })
    })
  }

  #crash(node: SimNode, durationMs: number): void {
    node.crash()
    this.#components.cluster.schedule(durationMs, () => {
      if (!this.#hasEnded && !node.isUp && !node.isGone) node.start()
    })
  }

  #clog(action: Action & { readonly type: 'clog' }): void {
    const { cluster } = this.#components
    this.#withNodePair(action, (from, to) => {
      cluster.network.clog(from.id, to.id, cluster.loop.nowMs + action.durationMs)
    })
  }

  #partition(action: Action & { readonly type: 'partition' }): void {
    const { cluster } = this.#components
    const nodes = cluster.activeNodes
    if (nodes.length === 0) return
    const centerNode = cluster.find(action.target) ?? at(nodes, 0)
    const center = nodes.indexOf(centerNode)
    const isBlocked = buildBlockRule({ ...action, center, nodes: nodes.length })
    const positions = new Map(nodes.map(({ id }, position) => [id, position]))
    cluster.network.block((from, to) => {
      const [a, b] = [positions.get(from), positions.get(to)]
      return a !== undefined && b !== undefined && isBlocked(a, b)
    })
    this.#partitionSerial += 1
    const serial = this.#partitionSerial
    cluster.schedule(action.durationMs, () => {
      if (!this.#hasEnded && this.#partitionSerial === serial) cluster.network.block(() => false)
    })
  }

  #injectPacketLoss(action: Action & { readonly type: 'lossy' }): void {
    const { cluster } = this.#components
    const { nodeMask, loss, blackHole } = action
    const positions = new Map(cluster.all.map(({ id }, position) => [id, position]))
    const affects = (to: string): boolean => ((nodeMask >> (positions.get(to) ?? 0)) & 1) === 1
    cluster.network.setPacketLoss({ affects, loss, blackHole })
    this.#packetLossSerial += 1
    const serial = this.#packetLossSerial
    cluster.schedule(action.durationMs, () => {
      if (this.#packetLossSerial === serial) cluster.network.setPacketLoss(undefined)
    })
  }

  #transfer(target: SimNode): void {
    const leader = this.#components.cluster.leader?.raft
    leader?.transferLeadership(target.id).catch(expectRaftError)
  }
}

type LinkFault = Extract<
  Action,
  { readonly type: 'partition' | 'lossy' } | { readonly type: 'clog' | 'resetLink' }
>
type NodeFault = Extract<
  Action,
  {
    readonly type:
      | 'crash'
      | 'crashAtWrite'
      | 'failWrite'
      | 'pause'
      | 'slowDisk'
      | 'clock'
      | 'transfer'
      | 'snapshot'
  }
>
