/** Executes the actions of a schedule (client calls and faults) against the current nodes. */
import { at } from '../../base/assert.ts'
import type { Clients } from './clients.ts'
import type { Cluster } from '../cluster.ts'
import type { Housekeeping } from './housekeeping.ts'
import { isOperation } from './operations.ts'
import type { Operators } from './operators.ts'
import { partition } from './partitions.ts'
import type { SimNode } from '../environment/sim-node.ts'
import type { Verdict } from '../checks/verdict.ts'
import { expectRaftError } from '../checks/expected-errors.ts'
import type { Action, Who } from './actions.ts'

interface NemesisComponents {
  readonly cluster: Cluster
  readonly clients: Clients
  readonly housekeeping: Housekeeping
  readonly operators: Operators
  readonly verdict: Verdict
}

export class Nemesis {
  readonly #components: NemesisComponents
  #partitions = 0
  #storms = 0
  /** Set once all faults have ended. Pending undo timers must then leave the cluster alone. */
  #isOver = false

  constructor(components: NemesisComponents) {
    this.#components = components
  }

  /** Ends the fault phase. */
  end(): void {
    this.#isOver = true
    this.#components.operators.end()
    this.#components.cluster.network.setStorm(undefined)
  }

  perform(action: Action): void {
    const { cluster, clients, housekeeping, operators, verdict } = this.#components
    verdict.mix(action.type.length)
    if (isOperation(action)) {
      operators.perform(action)
      return
    }
    const { type } = action
    if (type === 'write') this.#at(action.who, (node) => clients.write(node, action))
    else if (type === 'read') this.#at(action.who, (node) => clients.read(node, action.key))
    else if (type === 'member') housekeeping.change(action.change, action.who)
    else if (type === 'loseDisk') this.#at(action.who, (node) => housekeeping.maybeLose(node))
    else if (type === 'blackout') {
      for (const node of cluster.present) this.#crash(node, action.forMs)
    } else if (
      type === 'partition' ||
      type === 'clog' ||
      type === 'resetLink' ||
      type === 'storm'
    ) {
      this.#performOnLinks(action)
    } else this.#performAt(action)
  }

  /** Injects a network fault. */
  #performOnLinks(action: LinkFault): void {
    const { network } = this.#components.cluster
    if (action.type === 'partition') this.#partition(action)
    else if (action.type === 'clog') this.#clog(action)
    else if (action.type === 'storm') this.#storm(action)
    else this.#between(action, (from, to) => network.reset(from.id, to.id))
  }

  /** Injects a fault into one node. */
  #performAt(action: OneNodeFault): void {
    const { cluster } = this.#components
    this.#at(action.who, (node) => {
      switch (action.type) {
        case 'crash':
          this.#crash(node, action.forMs)
          break
        case 'crashAtWrite':
          node.disk.trap = {
            kind: action.write,
            trigger: () => cluster.later(0, () => this.#crash(node, action.forMs)),
          }
          break
        case 'failWrite':
          node.disk.failNext = true
          break
        case 'pause':
          node.pause(action.forMs)
          break
        case 'slowDisk':
          node.disk.slowMeanMs = action.meanMs
          cluster.later(action.forMs, () => {
            node.disk.slowMeanMs = 0
          })
          break
        case 'clock':
          node.setClock(action.rate, action.leapMs)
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

  #at(who: Who, act: (node: SimNode) => void): void {
    const node = this.#components.cluster.find(who)
    if (node !== undefined) act(node)
  }

  #between(
    { from, to }: { readonly from: Who; readonly to: Who },
    act: (from: SimNode, to: SimNode) => void,
  ): void {
    this.#at(from, (a) => {
      this.#at(to, (b) => {
        if (a !== b) act(a, b)
      })
    })
  }

  #crash(node: SimNode, forMs: number): void {
    node.crash()
    this.#components.cluster.later(forMs, () => {
      if (!this.#isOver && !node.isUp && !node.isGone) node.start()
    })
  }

  #clog(action: Action & { readonly type: 'clog' }): void {
    const { cluster } = this.#components
    this.#between(action, (from, to) => {
      cluster.network.clog(from.id, to.id, cluster.loop.nowMs + action.forMs)
    })
  }

  #partition(action: Action & { readonly type: 'partition' }): void {
    const { cluster } = this.#components
    const nodes = cluster.present
    if (nodes.length === 0) return
    const middle = cluster.find(action.who) ?? at(nodes, 0)
    const center = nodes.indexOf(middle)
    const blocks = partition({ ...action, center, nodes: nodes.length })
    const positions = new Map(nodes.map(({ id }, position) => [id, position]))
    cluster.network.block((from, to) => {
      const [a, b] = [positions.get(from), positions.get(to)]
      return a !== undefined && b !== undefined && blocks(a, b)
    })
    this.#partitions += 1
    const serial = this.#partitions
    cluster.later(action.forMs, () => {
      if (!this.#isOver && this.#partitions === serial) cluster.network.block(() => false)
    })
  }

  #storm(action: Action & { readonly type: 'storm' }): void {
    const { cluster } = this.#components
    const { machines, loss, blackHole } = action
    const positions = new Map(cluster.all.map(({ id }, position) => [id, position]))
    const hits = (to: string): boolean => ((machines >> (positions.get(to) ?? 0)) & 1) === 1
    cluster.network.setStorm({ hits, loss, blackHole })
    this.#storms += 1
    const serial = this.#storms
    cluster.later(action.forMs, () => {
      if (this.#storms === serial) cluster.network.setStorm(undefined)
    })
  }

  #transfer(target: SimNode): void {
    const leader = this.#components.cluster.leader?.raft
    leader?.transferLeadership(target.id).catch(expectRaftError)
  }
}

type LinkFault = Extract<
  Action,
  { readonly type: 'partition' | 'storm' } | { readonly type: 'clog' | 'resetLink' }
>
type OneNodeFault = Extract<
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
