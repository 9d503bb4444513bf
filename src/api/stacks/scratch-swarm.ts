/** A private copy of the swarm's state, on which route handlers can run without any effect. */
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { allocateEndpoint } from '../../control/allocator/endpoints.ts'
import { allocateNetworks } from '../../control/allocator/networks.ts'
import { Plan } from '../../control/plan.ts'
import type { LocalNetworks } from '../../network/local/local-network.ts'
import { formatOf, releaseOf } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import { TABLES, tableNames } from '../../store/tables.ts'
import { minimumFormatFor } from '../../store/transactions/transaction-shape.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiComponents, SwarmContext } from '../ports.ts'

export class ScratchSwarm {
  readonly store = new Store()
  /** The node's components, with the replica and the node-local networks write-protected. */
  readonly components: ApiComponents

  /** @throws NOT_MANAGER */
  constructor(real: ApiComponents) {
    const { store, nodeId } = requireManager(real)
    const tables = new Map(tableNames(TABLES).map((table) => [table, store.list(table)]))
    this.store.load({ index: store.index, tables, requests: [], audit: [] })
    const context: SwarmContext = {
      nodeId,
      store: this.store,
      proposer: {
        propose: (actions, options) =>
          Promise.resolve({ index: this.#apply(actions, options?.minimumFormat) }),
      },
    }
    const localNetworks = real.localNetworks && withoutWrites(real.localNetworks)
    this.components = { ...real, context: () => context, localNetworks }
  }

  /**
   * Does the part of the leader's work on which later requests depend: it allocates subnets, and
   * allocates the ports of the changed service or stops the tasks of the removed one.
   */
  reconcile(serviceId = ''): void {
    const { clock, random } = this.components
    const at = wallTimeText(clock.wallMs())
    const plan = new Plan(this.store, { nowMs: clock.monotonicMs(), at, random })
    allocateNetworks(plan)
    const service = this.store.get('services', serviceId)
    // A service that cannot be allocated waits for the allocator; the daemon does not reject it.
    if (service !== undefined) allocateEndpoint(plan, service)
    const orphans = service === undefined ? this.store.find('tasks', 'serviceId', serviceId) : []
    for (const { id } of orphans) plan.remove('tasks', id)
    this.#apply(plan.actions())
  }

  /** Applies a transaction and returns its index. @throws SwarmError if it is rejected */
  #apply(actions: readonly Action[], minimumFormat = 0): number {
    const format = formatOf(this.store)
    const needed = Math.max(minimumFormat, ...actions.map((action) => minimumFormatFor(action)))
    if (needed > format) {
      throw new SwarmError(
        'FAILED_PRECONDITION',
        `this needs Skein ${releaseOf(needed)} or later on every node; upgrade the older nodes, ` +
          'or continue without them: skein swarm upgrade --force',
      )
    }
    const index = this.store.index + 1
    const at = wallTimeText(this.components.clock.wallMs())
    const transaction = { requestId: String(index), at, actions }
    const result = this.store.applyTransaction(transaction, index, format)
    if (!result.ok) throw new SwarmError(result.code, result.message)
    return index
  }
}

/**
 * Passes reads through and rejects everything else. The exception is `remove`, which does nothing:
 * a service that adopts a node-local network removes it.
 */
function withoutWrites(networks: LocalNetworks): LocalNetworks {
  const allowed: Partial<LocalNetworks> = {
    list: () => networks.list(),
    find: (reference) => networks.find(reference),
    endpointsOf: (id) => networks.endpointsOf(id),
    remove: () => Promise.resolve(),
  }
  return new Proxy(networks, { get: (_, name): unknown => Reflect.get(allowed, name) ?? reject })
}

function reject(): never {
  throw new SwarmError('UNIMPLEMENTED', 'a dry run cannot change node-local networks')
}
