/** Decides which nodes a request for statistics covers, and queries them. */
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { Semaphore } from '../../base/semaphore.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { ApiRequest } from '../../http/request.ts'
import { NOT_IN_SWARM_TEXT } from '../../http/status.ts'
import { findNode, findService } from '../lookup.ts'
import type { ApiComponents } from '../components.ts'
import { GROUPINGS, type Grouping } from '../../monitoring/usage/interfaces.ts'

/** Maximum number of concurrent requests to nodes. Further requests are queued. */
const REQUESTS_MAX = 64

export interface ScopedNode {
  /** Empty if this node is not in a swarm. */
  readonly id: string
  readonly name: string
  readonly isDown: boolean
}

/** The service, task, container or node that a row describes. */
export interface RowSubject {
  readonly Type: 'service' | 'task' | 'container' | 'node'
  readonly ID: string
  readonly Name: string
  /** The node's hostname. Absent for a service. */
  readonly Node?: string
}

export interface NodeResponse<T> {
  readonly node: ScopedNode
  readonly value: T
}

export class StatsScope {
  readonly by: Grouping
  /** Undefined if all containers are included. */
  readonly serviceIds: readonly string[] | undefined
  readonly #nodeIds: readonly string[] | undefined
  readonly #components: ApiComponents
  readonly #signal: AbortSignal
  /** Kept here because describing the node lists its network devices. */
  readonly #hostname: string

  /** @throws INVALID_ARGUMENT, NOT_FOUND, NOT_MANAGER */
  constructor(components: ApiComponents, { query, signal }: ApiRequest) {
    this.#components = components
    this.#signal = signal
    this.#hostname = components.describe().hostname
    this.by = parseGrouping(query.get('by') ?? 'service')
    this.serviceIds = this.#resolve(query.getAll('service'), findService)
    this.#nodeIds = this.#resolve(query.getAll('node'), findNode)
    if (this.by === 'node' && this.serviceIds !== undefined) {
      const message = 'the usage of a node cannot be restricted to services; group by task instead'
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    const ownId = components.context()?.nodeId
    if (!this.#isManager && this.#nodeIds?.some((id) => id !== ownId) === true) {
      throw new SwarmError('NOT_MANAGER', 'only a manager can show the usage of other nodes')
    }
  }

  /** Returns undefined if the service has been removed. */
  serviceName(id: string): string | undefined {
    return this.#components.context()?.store.get('services', id)?.spec.Name
  }

  /**
   * Calls `request` for each node, and turns a failure into a warning.
   * @param which `running` skips the nodes that run no task of the requested services
   */
  async query<T>(
    which: 'running' | 'all',
    request: (node: ScopedNode) => Promise<T>,
  ): Promise<{
    readonly responses: readonly NodeResponse<T>[]
    readonly warnings: readonly string[]
  }> {
    const semaphore = new Semaphore(REQUESTS_MAX)
    const results = await Promise.all(
      this.#nodes(which).map(async (node): Promise<NodeResponse<T> | string> => {
        if (node.isDown) return `node ${node.name} is not included: it is down`
        try {
          return { node, value: await semaphore.run(this.#signal, () => request(node)) }
        } catch (error) {
          if (!isSwarmError(error) || this.#signal.aborted) throw error
          return `node ${node.name} is not included: ${errorText(error)}`
        }
      }),
    )
    const isMember = this.#components.context() !== undefined
    const isPartial = isMember && !this.#isManager && this.#nodeIds === undefined
    return {
      responses: results.filter((result) => typeof result !== 'string'),
      warnings: [
        ...(isPartial ? ['only this node is included; ask a manager for the whole swarm'] : []),
        ...results.filter((result) => typeof result === 'string').toSorted(),
      ],
    }
  }

  get #isManager(): boolean {
    const { controlAvailable, failure } = this.#components.swarm.status()
    return controlAvailable && failure === undefined
  }

  #nodes(which: 'running' | 'all'): readonly ScopedNode[] {
    const { store, nodeId: ownId = '' } = this.#components.context() ?? {}
    if (store === undefined || !this.#isManager) {
      return [{ id: ownId, name: this.#hostname, isDown: false }]
    }
    const hosts = which === 'running' && this.serviceIds && nodesRunning(store, this.serviceIds)
    return store
      .list('nodes')
      .filter(({ id }) => (this.#nodeIds?.includes(id) ?? true) && (!hosts || hosts.has(id)))
      .map(({ id, description, status }) => ({
        id,
        name: description.hostname,
        isDown: id !== ownId && status.state === 'down',
      }))
  }

  #resolve(
    references: readonly string[],
    find: (store: StoreView, reference: string) => { readonly id: string },
  ): readonly string[] | undefined {
    if (references.length === 0) return undefined
    const store = this.#components.context()?.store
    if (store === undefined) throw new SwarmError('NOT_MANAGER', NOT_IN_SWARM_TEXT)
    return references.map((reference) => find(store, reference).id)
  }
}

function nodesRunning(store: StoreView, serviceIds: readonly string[]): ReadonlySet<string> {
  const tasks = serviceIds.flatMap((id) => store.find('tasks', 'serviceId', id))
  return new Set(tasks.filter(({ status }) => !isTerminal(status.state)).map((task) => task.nodeId))
}

function parseGrouping(text: string): Grouping {
  const found = GROUPINGS.find((name) => name === text)
  if (found !== undefined) return found
  throw new SwarmError('INVALID_ARGUMENT', `by: "${text}" is not one of ${GROUPINGS.join(', ')}`)
}
