/**
 * A randomly changing cluster for property tests of code that derives state from the store. Any
 * change can happen at any time, even in the middle of a derivation.
 *
 * It uses few IDs, names, addresses and ports, so that they collide. Events are plain data, which
 * fast-check can shrink when a test fails.
 */
import * as fc from 'fast-check'
import { at } from '../../base/assert.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { LOCALITIES, LOCALITY_LABEL } from '../../store/specs/locality.ts'
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { Store } from '../../store/store.ts'
import { TABLES, tableNames } from '../../store/tables.ts'
import {
  FIXTURE_TIME,
  clusterDraft,
  maybeWriteTo,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  taskSpec,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Action, CreateAction, Draft } from '../../store/transactions/transaction.ts'
import type { Commit } from '../../store/view.ts'
import type { LinkState } from '../servers/usable-links.ts'

/** The node under test. */
export const LOCAL_NODE = 'n0'
const NODES = [LOCAL_NODE, 'n1', 'n2'] as const
/** `local` is a bridge network, so each node has its own instance. */
export const NETWORKS = ['front', 'back', 'local'] as const
export const SERVICES = ['s0', 's1', 's2'] as const
/** Some aliases collide with other names on purpose. */
export const ALIASES = ['shop', 's1', 'host-1'] as const
const TASKS = ['task-a', 'task-b', 'task-c', 'task-d', 'task-e', 'task-f'] as const
/** The fixed node and service of each task. */
const PLACEMENTS = [
  { nodeId: LOCAL_NODE, serviceId: 's0' },
  { nodeId: LOCAL_NODE, serviceId: 's0' },
  { nodeId: LOCAL_NODE, serviceId: 's1' },
  { nodeId: 'n1', serviceId: 's0' },
  { nodeId: 'n1', serviceId: 's1' },
  { nodeId: 'n2', serviceId: 's2' },
] as const
/** Weighted towards serving tasks, because otherwise little would happen. */
const TASK_STATES = ['running', 'running', 'running', 'starting', 'failed'] as const
const HEALTH = ['healthy', 'healthy', 'healthy', 'unhealthy'] as const
const DESIRED_STATES = ['running', 'running', 'running', 'shutdown'] as const

const anySite = fc.constantFrom(undefined, undefined, 'east', 'west')
const networkIds = fc.subarray([...NETWORKS])

/**
 * This event, like the network, service and task events, creates an object or replaces an existing
 * one.
 */
const nodeEvent = fc.record({
  type: fc.constant('node' as const),
  id: fc.constantFrom(...NODES),
  state: fc.constantFrom('ready' as const, 'down' as const),
  balancer: fc.constantFrom('nftables' as const, 'userspace' as const),
  /** Last octet of the host's address. */
  host: fc.integer({ min: 1, max: 3 }),
  site: anySite,
})
const networkEvent = fc.record({
  type: fc.constant('network' as const),
  id: fc.constantFrom(...NETWORKS),
  isInternal: fc.boolean(),
  hasIpv6: fc.boolean(),
  isEncrypted: fc.boolean(),
})
const serviceEvent = fc.record({
  type: fc.constant('service' as const),
  id: fc.constantFrom(...SERVICES),
  publishedPort: fc.integer({ min: 8_000, max: 8_001 }),
  publishMode: fc.constantFrom('ingress' as const, 'host' as const),
  networkIds,
  aliases: fc.subarray([...ALIASES]),
  /** Last octet of the virtual addresses, or 0 for none. */
  address: fc.nat(2),
  locality: fc.constantFrom(undefined, ...LOCALITIES),
})
const taskEvent = fc.record({
  type: fc.constant('task' as const),
  id: fc.constantFrom(...TASKS),
  networkIds,
  state: fc.constantFrom(...TASK_STATES),
  health: fc.constantFrom(...HEALTH),
  desiredState: fc.constantFrom(...DESIRED_STATES),
  /** Last octet of the address, which another task may still hold. */
  address: fc.integer({ min: 2, max: 5 }),
  hostname: fc.constantFrom('', 'host-1'),
  site: anySite,
})
const removalEvent = fc.record({
  type: fc.constant('end' as const),
  id: fc.constantFrom(...NODES, ...NETWORKS, ...SERVICES, ...SERVICES, ...TASKS),
})

/**
 * Sets the locally observed states of this node's tasks, in order. Tasks beyond the end of the list
 * are left out of the node's local view.
 */
const ownTasks = fc.record({
  type: fc.constant('ownTasks' as const),
  states: fc.array(fc.constantFrom(...TASK_STATES), { maxLength: 4 }),
})
const linkEvent = fc.record({
  type: fc.constant('link' as const),
  nodeId: fc.constantFrom(...NODES.slice(1)),
  state: fc.constantFrom<LinkState>('direct', 'relayed', 'none'),
})
/** Restores the store to the previous snapshot, or to the initial state. */
const snapshotEvent = fc.record({ type: fc.constant('snapshot' as const) })

const anyEvent = fc.oneof(
  { weight: 3, arbitrary: nodeEvent },
  { weight: 3, arbitrary: networkEvent },
  { weight: 6, arbitrary: serviceEvent },
  { weight: 9, arbitrary: taskEvent },
  { weight: 9, arbitrary: removalEvent },
  { weight: 3, arbitrary: ownTasks },
  { weight: 6, arbitrary: linkEvent },
  { weight: 1, arbitrary: snapshotEvent },
)

type ValueOf<A> = A extends fc.Arbitrary<infer T> ? T : never
type Event = ValueOf<typeof anyEvent>

/** Events that happen together. Those that affect the store form one commit. */
export type EventBatch = readonly Event[]

/** The initial state. */
const INITIAL_EVENTS: EventBatch = [
  ...NODES.map((id, index): Event => {
    return {
      type: 'node',
      id,
      state: 'ready',
      balancer: 'nftables',
      host: 1 + index,
      site: undefined,
    }
  }),
  ...NETWORKS.map((id): Event => {
    return { type: 'network', id, isInternal: false, hasIpv6: id === 'front', isEncrypted: false }
  }),
]

/** Generates an arbitrary set of simultaneous events. */
export const anyEventBatch: fc.Arbitrary<EventBatch> = fc.array(anyEvent, {
  minLength: 1,
  maxLength: 3,
})

/** Receives change notifications. */
interface ChangeListener {
  /** Returns whether the commit is relevant. */
  onStoreCommit(commit: Commit): boolean
  onOwnTasksChanged(): void
  /** Called when the reachability of other nodes changes. */
  onLinksChanged?(): void
}

/** A node's view of its swarm. */
export class ChangingCluster {
  readonly store = new Store()
  own: readonly Task[] = []
  readonly #links = new Map<string, LinkState>()
  #snapshot = this.store.image()
  #listener: ChangeListener | undefined
  #hasChanges = true

  constructor() {
    writeTo(this.store, { type: 'create', table: 'cluster', object: clusterDraft() })
    this.apply(INITIAL_EVENTS)
    this.#snapshot = this.store.image()
    this.store.onCommit((commit) => {
      if (this.#listener?.onStoreCommit(commit) === true) this.#hasChanges = true
    })
  }

  /** Sets the listener to notify of changes. */
  follow(listener: ChangeListener): void {
    this.#listener = listener
  }

  /**
   * Returns whether anything relevant to the listener has changed since the last call. The first
   * call returns true.
   */
  takeChanges(): boolean {
    const hasChanges = this.#hasChanges
    this.#hasChanges = false
    return hasChanges
  }

  linkTo(nodeId: string): LinkState {
    return this.#links.get(nodeId) ?? 'direct'
  }

  relayTo(nodeId: string): string | undefined {
    if (this.linkTo(nodeId) !== 'relayed') return undefined
    return NODES.slice(1).find((id) => id !== nodeId)
  }

  /** Applies the events. A commit that the store rejects is skipped. */
  apply(batch: EventBatch): void {
    const actions = batch.flatMap((event) => this.#applyEvent(event))
    if (actions.length > 0) maybeWriteTo(this.store, ...actions)
  }

  /** Removes everything except the node under test. */
  end(): void {
    this.apply(INITIAL_EVENTS)
    this.apply([{ type: 'ownTasks', states: [] }])
    for (const id of [...TASKS, ...SERVICES, ...NETWORKS, ...NODES.slice(1)]) {
      this.apply([{ type: 'end', id }])
    }
  }

  /** Applies a local event immediately, or returns the actions for a store event. */
  #applyEvent(event: Event): Action[] {
    switch (event.type) {
      case 'node':
        return this.#upsertActions({ type: 'create', table: 'nodes', object: buildNode(event) })
      case 'network':
        return this.#upsertActions({
          type: 'create',
          table: 'networks',
          object: buildNetwork(event),
        })
      case 'service':
        return this.#upsertActions({
          type: 'create',
          table: 'services',
          object: buildService(event),
        })
      case 'task':
        return this.#upsertActions({ type: 'create', table: 'tasks', object: buildTask(event) })
      case 'end':
        return this.#removalActions(event.id)
      case 'ownTasks':
        this.#setOwnTasks(event.states)
        return []
      case 'link':
        this.#links.set(event.nodeId, event.state)
        this.#listener?.onLinksChanged?.()
        this.#hasChanges = true
        return []
      case 'snapshot': {
        const last = this.#snapshot
        this.#snapshot = this.store.image()
        this.store.load(last)
        return []
      }
      default:
        return event satisfies never
    }
  }

  #upsertActions(create: CreateAction): Action[] {
    return [...this.#removalActions(create.object.id), create]
  }

  /** Returns the action that removes the object, if it exists. IDs are unique across all tables. */
  #removalActions(id: string): Action[] {
    const table = tableNames(TABLES).find((name) => this.store.get(name, id) !== undefined)
    return table === undefined ? [] : [{ type: 'remove', table, id }]
  }

  #setOwnTasks(states: readonly Task['status']['state'][]): void {
    const stored = this.store.find('tasks', 'nodeId', LOCAL_NODE)
    this.own = stored.flatMap((task, index) => {
      const state = states[index]
      return state === undefined ? [] : [{ ...task, status: { ...task.status, state } }]
    })
    this.#listener?.onOwnTasksChanged()
    this.#hasChanges = true
  }
}

function buildNode({ id, state, balancer, host, site }: ValueOf<typeof nodeEvent>): Draft<Node> {
  const draft = nodeDraft(id, {
    subnet: `10.32.${NODES.indexOf(id)}.0/24`,
    advertiseHost: `192.0.2.${host}`,
    status: { state, message: '' },
  })
  const description = { ...draft.description, balancer: { name: balancer, reason: '' } }
  const Labels = withoutUndefined({ [SITE_LABEL]: site })
  return { ...draft, description, spec: { ...draft.spec, Labels } }
}

function buildNetwork(value: ValueOf<typeof networkEvent>): Draft<Network> {
  const { id, isInternal, hasIpv6, isEncrypted } = value
  const Driver = id === 'local' ? 'bridge' : 'overlay'
  const Options = isEncrypted ? { encrypted: '' } : {}
  const spec = { Name: id, Driver, Internal: isInternal, EnableIPv6: hasIpv6, Options }
  return { id, spec, subnet: `10.9${NETWORKS.indexOf(id)}.0.0/16` }
}

function buildService(event: ValueOf<typeof serviceEvent>): Draft<Service> {
  const { id, publishedPort, publishMode, aliases, address } = event
  const endpoint: Service['endpoint'] = {
    ports: [{ protocol: 'tcp', targetPort: 80, publishedPort, publishMode }],
    allocatedFor: 0,
    networks: event.networkIds.map((networkId) => ({ networkId, aliases })),
    virtualAddresses: event.networkIds
      .filter(() => address > 0)
      .map((networkId) => ({
        networkId,
        address: `10.9${NETWORKS.indexOf(networkId)}.0.${address}`,
      })),
  }
  const Labels = withoutUndefined({ [LOCALITY_LABEL]: event.locality })
  return { ...serviceDraft(id, { ...serviceSpec(id), Labels }), endpoint }
}

function buildTask(event: ValueOf<typeof taskEvent>): Draft<Task> {
  const { id, state, health, desiredState, hostname: Hostname } = event
  const { nodeId, serviceId } = at(PLACEMENTS, TASKS.indexOf(id))
  return taskDraft(id, {
    serviceId,
    serviceName: serviceId,
    nodeId,
    slot: 1 + TASKS.indexOf(id),
    desiredState,
    ...withoutUndefined({ site: event.site }),
    address: `10.32.${NODES.indexOf(nodeId)}.${event.address}`,
    networks: event.networkIds.map((networkId) => ({ networkId, aliases: [] })),
    spec: taskSpec({ ContainerSpec: { Image: 'web:1', Hostname } }),
    status: { state, health, timestamp: FIXTURE_TIME, message: '' },
  })
}
