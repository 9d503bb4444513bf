/**
 * Keeps this node's attachments in the store (`store/tables/attachments.ts`) in sync with its
 * containers. A container is connected only after its address is stored. All other changes are
 * reported after the fact, and retried until a leader accepts them.
 *
 * A container keeps its attachment while its restart policy restarts it. A crash loop therefore
 * writes nothing to the store, and after a reboot the container can start without a leader.
 *
 * Invariant: each container has at most one change in progress.
 */
import { isDeepStrictEqual } from 'node:util'
import { within } from '../../base/deadline.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { formatIpv4, ipv4Number } from '../../base/ipv4.ts'
import { isSwarmEndpoint, type JoiningContainer } from '../../network/local/local-network.ts'
import { NodeUsage } from '../../control/plan/node-usage.ts'
import type { ConnectedContainer } from '../../network/local/network-files.ts'
import type { Loops, LoopHandle } from '../../store/loops/loop.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import { attachmentId, type ContainerEndpoint } from '../../store/tables/attachments.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** How long `docker stop` waits for the report, so that a following `network rm` succeeds. */
const REPORT_WAIT_MS = 2_000

export interface ReporterComponents extends ClockAndLog {
  readonly nodeId: string
  readonly loops: Loops
  readonly store: StoreView
  readonly proposer: Proposer
  /** The containers that are currently connected to networks, by ID. */
  readonly placed: ReadonlyMap<string, ConnectedContainer>
  /** IDs of the containers that keep their address because they are running or will restart. */
  readonly held: ReadonlySet<string>
}

export class AttachmentReporter {
  readonly #components: ReporterComponents
  readonly #stopping = new AbortController()
  readonly #loop: LoopHandle
  /** The last queued change of each container that has one. These promises never reject. */
  readonly #queues = new Map<string, Promise<unknown>>()
  #lastAddress: number | undefined

  constructor(components: ReporterComponents) {
    this.#components = components
    const pass = async (): Promise<void> => {
      await Promise.all(this.#outdatedContainerIds().map((id) => this.#sendUpdate(id)))
    }
    this.#loop = components.loops.add({
      name: 'container network reports',
      runsOn: 'all',
      isCore: true,
      wakesOn: ['attachments', 'networks'],
      debounceMs: 250,
      backoff: { minMs: 500, maxMs: 10_000 },
      isNeeded: () => this.#outdatedContainerIds().length > 0,
      load: () => ({ pass }),
    })
  }

  async stop(): Promise<void> {
    this.#stopping.abort(new SwarmError('SHUTTING_DOWN', 'networks: the node is stopping'))
    await Promise.all([this.#loop[Symbol.asyncDispose](), ...this.#queues.values()])
  }

  /** Returns the container's attachment from the store. */
  stored(containerId: string): ContainerEndpoint | undefined {
    const { store, nodeId } = this.#components
    const found = store.get('attachments', attachmentId({ nodeId, containerId }))
    if (found === undefined) return undefined
    const { id: _id, meta: _meta, ...endpoint } = found
    return endpoint
  }

  /**
   * Stores the container's attachment, then calls `connect`.
   * @throws NO_LEADER or RESOURCE_EXHAUSTED, among others
   */
  claim<T>(readContainer: () => JoiningContainer, connect: () => Promise<T>): Promise<T> {
    return this.#enqueue(readContainer().id, async () => {
      await this.#claim(readContainer())
      return await connect()
    }).finally(() => this.#loop.wake())
  }

  /**
   * Reports any change to a container's attachment. Resolves once the change is stored, or after a
   * short timeout.
   */
  async report(containerId: string): Promise<void> {
    if (this.#pendingUpdate(containerId) === undefined) return
    const sent = this.#sendUpdate(containerId).catch((error: unknown) => {
      this.#loop.wake()
      if (!isSwarmError(error)) throw error
      const fields = { container: containerId, err: error }
      this.#components.log.debug(fields, 'cannot report container networks yet')
    })
    await within(this.#components.clock, REPORT_WAIT_MS, sent)
  }

  async #claim(container: JoiningContainer): Promise<void> {
    const stored = this.stored(container.id)
    if (isDeepStrictEqual(this.#buildEndpoint(container, stored?.address ?? ''), stored)) return
    await proposeContended({ propose: (actions) => this.#propose(actions) }, () => {
      const address = this.stored(container.id)?.address ?? this.#findFreeAddress()
      return [{ type: 'attachContainer', ...this.#buildEndpoint(container, address) }]
    })
  }

  #findFreeAddress(): string {
    const { store, nodeId } = this.#components
    const node = store.get('nodes', nodeId)
    const usage = node && new NodeUsage(node)
    for (const task of store.find('tasks', 'nodeId', nodeId)) usage?.add(task)
    for (const { address } of store.find('attachments', 'nodeId', nodeId))
      usage?.holdAddress(ipv4Number(address))
    this.#lastAddress = usage?.freeAddress(this.#lastAddress)
    if (this.#lastAddress !== undefined) return formatIpv4(this.#lastAddress)
    const message = `node ${nodeId}: no free address for a container; stop containers or move tasks`
    throw new SwarmError('RESOURCE_EXHAUSTED', message)
  }

  #buildEndpoint(container: JoiningContainer, address: string): ContainerEndpoint {
    const { store, nodeId } = this.#components
    const { id: containerId, name, hostname, endpoints, nameservers = [] } = container
    const hostnames = hostname === undefined ? [] : [hostname]
    const networks = endpoints
      .filter(({ network }) => store.get('networks', network) !== undefined)
      .map(({ network, aliases = [] }) => ({
        networkId: network,
        aliases: [...aliases, ...hostnames],
      }))
    return { nodeId, containerId, name, address, networks, nameservers }
  }

  #outdatedContainerIds(): string[] {
    const { store, nodeId, placed } = this.#components
    const stored = store
      .find('attachments', 'nodeId', nodeId)
      .map((attachment) => attachment.containerId)
    const ids = new Set([...stored, ...placed.keys()])
    return [...ids].filter((id) => this.#pendingUpdate(id) !== undefined)
  }

  /** Returns the attachment to write for a container, or undefined if the store is up to date. */
  #pendingUpdate(id: string): ContainerEndpoint | undefined {
    const { placed, held } = this.#components
    const [container, stored] = [placed.get(id), this.stored(id)]
    const detached = stored && { ...stored, networks: [] }
    if (container === undefined) return held.has(id) ? undefined : detached
    const endpoints = container.endpoints.filter(isSwarmEndpoint)
    const endpoint = this.#buildEndpoint({ ...container, endpoints }, endpoints[0]?.address ?? '')
    if (endpoint.networks.length === 0) return detached
    return isDeepStrictEqual(endpoint, stored) ? undefined : endpoint
  }

  #sendUpdate(id: string): Promise<void> {
    return this.#enqueue(id, async () => {
      const update = this.#pendingUpdate(id)
      if (update !== undefined) await this.#propose([{ type: 'attachContainer', ...update }])
    })
  }

  #propose(actions: readonly Action[]): ReturnType<Proposer['propose']> {
    return this.#components.proposer.propose(actions, { signal: this.#stopping.signal })
  }

  async #enqueue<T>(id: string, change: () => Promise<T>): Promise<T> {
    const result = Promise.resolve(this.#queues.get(id)).then(change)
    const queued = Promise.allSettled([result])
    this.#queues.set(id, queued)
    await queued
    if (this.#queues.get(id) === queued) this.#queues.delete(id)
    return await result
  }
}
