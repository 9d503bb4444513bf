/**
 * The real control plane, commands, codec and store, without Raft, a disk or agents. A proposal is
 * encoded immediately and applied in the next turn of the event loop. All nodes are reachable.
 */
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import { systemClock, wallTimeText } from '../../src/base/clock.ts'
import { SwarmError } from '../../src/base/errors.ts'
import { newIdentifier } from '../../src/base/identifiers.ts'
import { silentLogger } from '../../src/base/log.ts'
import { systemRandom } from '../../src/base/random.ts'
import { createService, removeService } from '../../src/control/commands/commands.ts'
import { ControlPlane } from '../../src/control/planner/control-plane.ts'
import { encodeTransaction } from '../../src/store/codec.ts'
import { formatOf } from '../../src/store/format.ts'
import type { ServiceSpec } from '../../src/store/specs/spec.ts'
import { StoreStateMachine } from '../../src/store/state-machine.ts'
import { clusterDraft } from '../../src/store/testing/fixtures.ts'
import type { Action, ProposeOptions, Proposer } from '../../src/store/transactions/transaction.ts'
import { ADDRESS_POOL, simulatedNode } from './workloads.ts'

/** Longer than the control loop's debounce delay, so that a pending pass runs within it. */
const QUIET_MS = 3

export class MemorySwarm implements Proposer {
  readonly #machine = new StoreStateMachine()
  readonly store = this.#machine.store
  readonly #control = new ControlPlane(
    {
      store: this.store,
      proposer: this,
      clock: systemClock,
      random: systemRandom,
      log: silentLogger,
      reachability: { lastReachableMs: () => systemClock.monotonicMs() },
    },
    { nodeId: 'leader' },
  )
  #proposals = 0

  /** Returns an idle swarm in the latest format, with `nodes` ready nodes. */
  static async start(nodes: number): Promise<MemorySwarm> {
    const swarm = new MemorySwarm()
    const cluster = clusterDraft({ addressPools: [ADDRESS_POOL] })
    await swarm.propose([{ type: 'create', table: 'cluster', object: cluster }])
    for (let number = 0; number < nodes; number += 1) {
      await swarm.propose([{ type: 'create', table: 'nodes', object: simulatedNode(number) }])
    }
    swarm.#control.start()
    do await swarm.settle()
    while (swarm.store.list('nodes').some((node) => node.status.state !== 'ready'))
    return swarm
  }

  async propose(
    actions: readonly Action[],
    { requestId = newIdentifier(systemRandom) }: ProposeOptions = {},
  ): Promise<{ index: number }> {
    const at = wallTimeText(systemClock.wallMs())
    const data = encodeTransaction({ requestId, at, actions }, { format: formatOf(this.store) })
    this.#proposals += 1
    await setImmediate()
    const [result] = this.#machine.apply([{ index: this.store.index + 1, term: 1, data }])
    if (result === undefined) throw new Error('the state machine returned no result')
    if (!result.ok) throw new SwarmError(result.code, result.message)
    return { index: result.index }
  }

  /** Returns the ID of the new service. */
  async createService(spec: ServiceSpec): Promise<string> {
    const id = newIdentifier(systemRandom)
    await this.propose(createService(this.store, { id, spec }))
    return id
  }

  /** Removes a service, reports its tasks as stopped, and waits until they have been deleted. */
  async removeService(serviceId: string): Promise<void> {
    await this.propose(removeService(this.store, serviceId))
    await this.settle()
    const status = { state: 'shutdown', timestamp: '', message: 'shutdown' } as const
    const tasks = () => this.store.find('tasks', 'serviceId', serviceId)
    for (const { id, nodeId } of tasks()) {
      await this.propose([{ type: 'observeTask', id, nodeId, status }])
    }
    do await this.settle()
    while (tasks().length > 0)
  }

  /** Resolves once the control plane has stopped proposing. */
  async settle(): Promise<void> {
    for (let before = -1; before !== this.#proposals;) {
      before = this.#proposals
      await sleep(QUIET_MS)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#control.stop()
  }
}
