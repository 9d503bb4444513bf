/** The node's components around a copy of the store, so that route handlers have no effect. */
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { allocateEndpoint } from '../../control/allocator/endpoints.ts'
import { allocateNetworks } from '../../control/allocator/networks.ts'
import { Plan } from '../../control/plan/plan.ts'
import type { ForkedStore } from '../../control/prediction/forked-store.ts'
import type { LocalNetworks } from '../../network/local/local-network.ts'
import type { TableName } from '../../store/tables.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import type { SwarmContext } from '../../cluster/interfaces.ts'

export class ScratchSwarm {
  readonly store: ForkedStore
  /** The node's components, with the replica and the node-local networks write-protected. */
  readonly components: ApiComponents
  /** ID → table of each object that handlers have written, in order. */
  readonly written = new Map<string, TableName>()

  /** @throws NOT_MANAGER */
  constructor(real: ApiComponents, store: ForkedStore, refusals?: ApiComponents['refusals']) {
    this.store = store
    const context: SwarmContext = {
      nodeId: requireManager(real).nodeId,
      store,
      proposer: {
        propose: (actions, options) => {
          const index = store.write(actions, options?.minimumFormat)
          for (const action of actions) {
            if (!('table' in action)) continue
            this.written.set('id' in action ? action.id : action.object.id, action.table)
          }
          return Promise.resolve({ index })
        },
      },
    }
    const localNetworks = withoutWrites(real.localNetworks)
    this.components = { ...real, context: () => context, localNetworks, refusals }
  }

  /**
   * Does only the part of the leader's work on which later requests depend: it allocates subnets,
   * and allocates the ports of the changed service or stops the tasks of the removed one.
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
    this.store.write(plan.actions())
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
