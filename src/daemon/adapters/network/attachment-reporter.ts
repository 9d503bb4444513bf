/**
 * Keeps this node's attachments in the store (`store/tables/attachments.ts`) equal to what its
 * containers have. A container is connected only after the store has its address; all other news
 * are reported afterwards, and again until a leader takes them.
 *
 * A container keeps its attachment between runs of its restart policy. So a crash loop writes
 * nothing, and after a reboot it starts without a leader.
 *
 * Invariant: one change at a time for each container.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Clock } from '../../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import { isOfSwarm } from '../../../network/local/local-network.ts'
import type { JoiningContainer } from '../../../network/local/local-network.ts'
import type { Logger } from '../../../base/log.ts'
import type { Random } from '../../../base/random.ts'
import { RetryLoop } from '../../../base/retry-loop.ts'
import { NodeUsage } from '../../../control/scheduler/node-usage.ts'
import type { PlacedContainer } from '../../../network/local/network-files.ts'
import { proposeContended } from '../../../store/transactions/contended-proposal.ts'
import { attachmentId } from '../../../store/tables/attachments.ts'
import type { ContainerEndpoint } from '../../../store/tables/attachments.ts'
import type { Action, Proposer } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'

const RETRIES = { backoffMinMs: 500, backoffMaxMs: 10_000 }

/** How long `docker stop` waits for the swarm to know, so that `network rm` can follow it. */
const REPORT_WAIT_MS = 2_000

/** What a reporter is built from. */
export interface ReporterComponents {
  readonly nodeId: string
  readonly store: StoreView
  readonly proposer: Proposer
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Containers that are on networks now, by id. */
  readonly placed: ReadonlyMap<string, PlacedContainer>
  /** Ids of containers that run, or will run again. */
  readonly held: ReadonlySet<string>
}

/** See the module. */
export class AttachmentReporter {
  readonly #components: ReporterComponents
  readonly #stopping = new AbortController()
  readonly #loop: RetryLoop
  readonly #unfollow: () => void
  /** The last change of each container that has one under way; never rejects. */
  readonly #turns = new Map<string, Promise<unknown>>()
  #lastAddress: string | undefined

  constructor(components: ReporterComponents) {
    this.#components = components
    this.#loop = new RetryLoop(components, RETRIES, {
      isNeeded: () => this.#outdated().length > 0,
      attempt: async () => {
        await Promise.all(this.#outdated().map((id) => this.#tell(id)))
      },
    })
    this.#unfollow = components.store.onCommit((commit) => {
      const concerns =
        commit.type === 'restored' ||
        commit.changes.some(({ table }) => table === 'attachments' || table === 'networks')
      if (concerns) this.#loop.nudge()
    })
    this.#loop.nudge()
  }

  async stop(): Promise<void> {
    this.#unfollow()
    this.#loop.stop()
    this.#stopping.abort(new SwarmError('SHUTTING_DOWN', 'networks: the node is stopping'))
    await Promise.all(this.#turns.values())
  }

  /** What the store has of a container. */
  stored(containerId: string): ContainerEndpoint | undefined {
    const { store, nodeId } = this.#components
    const found = store.get('attachments', attachmentId({ nodeId, containerId }))
    if (found === undefined) return undefined
    const { id: _id, meta: _meta, ...place } = found
    return place
  }

  /** Stores the container's place, then calls `connect`. @throws NO_LEADER, RESOURCE_EXHAUSTED … */
  claim<T>(read: () => JoiningContainer, connect: () => Promise<T>): Promise<T> {
    return this.#inTurn(read().id, async () => {
      await this.#claim(read())
      return await connect()
    })
  }

  /** Reports what changed of a container; resolves when the store has it, or after a short wait. */
  async report(containerId: string): Promise<void> {
    if (this.#newsOf(containerId) === undefined) return
    const late = Promise.withResolvers<void>()
    const timer = this.#components.clock.after(REPORT_WAIT_MS, late.resolve)
    await Promise.race([this.#tell(containerId), late.promise])
    timer.cancel()
  }

  async #claim(container: JoiningContainer): Promise<void> {
    const stored = this.stored(container.id)
    if (isDeepStrictEqual(this.#placeOf(container, stored?.address ?? ''), stored)) return
    await proposeContended({ propose: (actions) => this.#propose(actions) }, () => {
      const address = this.stored(container.id)?.address ?? this.#freeAddress()
      return [{ type: 'attachContainer', ...this.#placeOf(container, address) }]
    })
  }

  #freeAddress(): string {
    const { store, nodeId } = this.#components
    const node = store.get('nodes', nodeId)
    const usage = node && new NodeUsage(node)
    for (const task of store.find('tasks', 'nodeId', nodeId)) usage?.add(task)
    for (const { address } of store.find('attachments', 'nodeId', nodeId)) usage?.hold(address)
    this.#lastAddress = usage?.freeAddress(this.#lastAddress)
    if (this.#lastAddress !== undefined) return this.#lastAddress
    const message = `node ${nodeId}: has no free address for a container; stop some, or move tasks`
    throw new SwarmError('RESOURCE_EXHAUSTED', message)
  }

  #placeOf(container: JoiningContainer, address: string): ContainerEndpoint {
    const { store, nodeId } = this.#components
    const { id: containerId, name, endpoints, nameservers = [] } = container
    const networks = endpoints
      .filter(({ network }) => store.get('networks', network) !== undefined)
      .map(({ network, aliases = [] }) => ({ networkId: network, aliases }))
    return { nodeId, containerId, name, address, networks, nameservers }
  }

  #outdated(): string[] {
    const { store, nodeId, placed } = this.#components
    const stored = store.find('attachments', 'nodeId', nodeId).map((one) => one.containerId)
    const ids = new Set([...stored, ...placed.keys()])
    return [...ids].filter((id) => this.#newsOf(id) !== undefined)
  }

  /** What the store should have of a container; undefined: it has that. */
  #newsOf(id: string): ContainerEndpoint | undefined {
    const { placed, held } = this.#components
    const [container, stored] = [placed.get(id), this.stored(id)]
    const gone = stored && { ...stored, networks: [] }
    if (container === undefined) return held.has(id) ? undefined : gone
    const endpoints = container.places.filter(isOfSwarm)
    const place = this.#placeOf({ ...container, endpoints }, endpoints[0]?.address ?? '')
    if (place.networks.length === 0) return gone
    return isDeepStrictEqual(place, stored) ? undefined : place
  }

  #tell(id: string): Promise<void> {
    return this.#inTurn(id, async () => {
      const news = this.#newsOf(id)
      try {
        if (news !== undefined) await this.#propose([{ type: 'attachContainer', ...news }])
      } catch (error) {
        if (!isSwarmError(error)) throw error
        const fields = { container: id, err: errorText(error) }
        this.#components.log.debug(fields, 'cannot report the networks of a container yet')
      }
    })
  }

  #propose(actions: readonly Action[]): ReturnType<Proposer['propose']> {
    return this.#components.proposer.propose(actions, { signal: this.#stopping.signal })
  }

  async #inTurn<T>(id: string, change: () => Promise<T>): Promise<T> {
    const result = Promise.resolve(this.#turns.get(id)).then(change)
    const turn = Promise.allSettled([result])
    this.#turns.set(id, turn)
    await turn
    if (this.#turns.get(id) === turn) this.#turns.delete(id)
    this.#loop.nudge()
    return await result
  }
}
