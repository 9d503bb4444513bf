/**
 * Lets managers measure any node. Measurements cross the mesh only when a manager asks for them,
 * and never enter the Raft log.
 *
 * A reading has cumulative counters and the node's monotonic time, so the caller computes rates
 * without comparing clocks.
 */
import type { HistoryQuery, NodeHistory, NodeReading } from './interfaces.ts'
import type { ReadingOptions, SwarmUsage } from './interfaces.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import type { StoreView } from '../../store/view.ts'
import type { UsageHistory } from './history.ts'
import type { LocalUsage } from './local-usage.ts'
import { HISTORY_METHOD, READ_METHOD, decodeHistory, encodeHistory } from './usage-messages.ts'

/** Allows for a satellite link, without letting one node hold up a live view for long. */
const READ_TIMEOUT_MS = 5_000
/** A history can take more than a megabyte. */
const HISTORY_TIMEOUT_MS = 30_000

interface Member {
  readonly nodeId: string
  readonly store: Pick<StoreView, 'get'>
  readonly mesh: Pick<Mesh, 'handle' | 'request'>
}

interface Components {
  readonly local: Pick<LocalUsage, 'read'>
  /** Undefined if the history is turned off. */
  readonly history: UsageHistory | undefined
  readonly member: () => Member | undefined
}

export class MeshUsage implements SwarmUsage {
  readonly #components: Components

  constructor(components: Components) {
    this.#components = components
  }

  /** Answers the requests of the swarm's managers. */
  serve({ mesh }: Member): void {
    mesh.handle(READ_METHOD, ({ serviceIds }) => this.#components.local.read(serviceIds))
    mesh.handle(HISTORY_METHOD, async (query) => encodeHistory(await this.#localHistory(query)))
  }

  async read(nodeId: string, { serviceIds, signal }: ReadingOptions): Promise<NodeReading> {
    const member = this.#memberFor(nodeId)
    if (member === undefined) return await this.#components.local.read(serviceIds)
    const options = { signal, timeoutMs: READ_TIMEOUT_MS }
    const request = member.mesh.request(nodeId, READ_METHOD, { serviceIds }, options)
    const reading = await request.catch(explainUsageFailure)
    // A node may only report on its own tasks.
    const containers = reading.containers.filter(({ id, serviceId }) => {
      const task = member.store.get('tasks', id)
      return serviceId === '' || (task?.nodeId === nodeId && task.serviceId === serviceId)
    })
    return { ...reading, containers }
  }

  async history(nodeId: string, query: HistoryQuery, signal: AbortSignal): Promise<NodeHistory> {
    const member = this.#memberFor(nodeId)
    if (member === undefined) return await this.#localHistory(query)
    const options = { signal, timeoutMs: HISTORY_TIMEOUT_MS }
    const request = member.mesh.request(nodeId, HISTORY_METHOD, query, options)
    return decodeHistory(await request.catch(explainUsageFailure), query)
  }

  #localHistory(query: HistoryQuery): Promise<NodeHistory> {
    const { history } = this.#components
    if (history !== undefined) return Promise.resolve(history.query(query))
    const message = 'it keeps no history, because its daemon runs with --stats-history off'
    return Promise.reject(new SwarmError('FAILED_PRECONDITION', message))
  }

  /** Returns the member through which to reach a node, or undefined if it is this node. */
  #memberFor(nodeId: string): Member | undefined {
    if (nodeId === '') return undefined
    const member = this.#components.member()
    if (member !== undefined) return member.nodeId === nodeId ? undefined : member
    throw new SwarmError('NOT_SWARM_MEMBER', 'this node is no longer part of a swarm')
  }
}

/** Rethrows a failed request without the mesh's message, which names node IDs and methods. */
export function explainFailure(cause: unknown, topic: string): never {
  if (!isSwarmError(cause)) throw cause
  const messages: Partial<Record<SwarmError['code'], string>> = {
    UNAVAILABLE: 'it is unreachable',
    TIMED_OUT: 'it did not respond in time',
    UNIMPLEMENTED: `it is still starting, or runs a release that cannot report its ${topic}`,
  }
  const message = messages[cause.code]
  throw message === undefined ? cause : new SwarmError(cause.code, message)
}

function explainUsageFailure(cause: unknown): never {
  return explainFailure(cause, 'usage')
}
