/**
 * Compares the ports that this node serves with those of the nodes that share its addresses, and
 * decides which addresses it yields. It works without a leader.
 *
 * Nothing is sent while nothing changes. A node whose own state has changed says so when it asks
 * its peers, which then ask in turn.
 */
import type { LocalPair } from '../../agent/standby/interfaces.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { isSwarmError } from '../../base/errors.ts'
import { nameList } from '../../base/wording.ts'
import type { PeerState } from '../../mesh/interfaces.ts'
import { confirmsPrimary } from '../../store/specs/standby.ts'
import type { LimitationReporter } from '../../store/tables/node-limitations.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { LastingFailures, reportFailures, type Failure } from './failures.ts'
import { YIELD_WAIT, YieldTimer } from './yield-timer.ts'
import { PORTS_METHOD, type NodePorts } from './methods.ts'
import { closedPortsFailure, publishedOn } from './published-ports.ts'
import { isBehind, isOutranked, type Candidate } from './ranking.ts'
import { TIMEOUT_MS, sharingNodes, type SurveySources } from './survey.ts'

const TOPIC = 'floating address ports'

/** The interval at which a node looks at its own state. It also limits the rate of requests. */
export const SAMPLE_MS = 2_000

interface Components extends ClockAndLog, SurveySources {
  readonly mesh: SurveySources['mesh'] & {
    peer(id: string): Pick<PeerState, 'reachable'> | undefined
  }
  readonly raft: { readonly leader: string | undefined }
  readonly limitations: LimitationReporter
  readonly signal: AbortSignal
  readonly servedPorts: (address: string) => readonly string[]
  /** This node's own pairs, which the store may not describe without a leader. */
  readonly pairs: () => readonly Pick<
    LocalPair,
    'pair' | 'partnerNodeId' | 'isPartnerServing' | 'isUnused'
  >[]
  /** Called when the result of `isYielding` has changed. */
  readonly onDecision: () => void
}

interface Answer {
  readonly node: Node
  /** `older` stands for a release that does not compare ports. */
  readonly ports: NodePorts | 'older' | 'silent'
}

export class PortCheck {
  readonly #components: Components
  readonly #failures = new LastingFailures(YIELD_WAIT.minMs)
  /** By address. */
  readonly #yieldTimers = new Map<string, YieldTimer>()
  /** The addresses that this node would lose to a partner from which it is cut off. */
  readonly #deferred = new Set<string>()
  #answers: readonly Answer[] = []
  /** The state that every reachable peer knows, or an empty string if one may know another. */
  #announced = ''
  /** The peers that were reachable when they were last asked. */
  #reachableIds = ''
  #mustAsk = false

  constructor(components: Components) {
    this.#components = components
  }

  isYielding(address: string): boolean {
    return this.#deferred.has(address) || this.#yieldTimers.get(address)?.state === 'yielding'
  }

  answer({ hasChanged }: { readonly hasChanged: boolean }): NodePorts {
    const own = this.#ownPorts()
    this.#mustAsk ||= hasChanged
    // The state may change back before the next pass sees it.
    if (summarise(own) !== this.#announced) this.#announced = ''
    return own
  }

  async pass(): Promise<number> {
    const own = this.#ownPorts()
    await this.#maybeAsk(summarise(own))
    const { clock, limitations } = this.#components
    const candidates = candidatesIn(own, '')
    const failures = candidates.flatMap((candidate) => this.#compare(candidate))
    reportFailures(limitations, TOPIC, this.#failures.confirm(failures, clock.monotonicMs()))
    for (const address of this.#yieldTimers.keys())
      if (!candidates.some((entry) => entry.address === address))
        for (const each of [this.#yieldTimers, this.#deferred]) each.delete(address)
    // A node must not yield because of an old answer.
    this.#mustAsk ||= this.#yieldTimers.values().some(({ state }) => state === 'waiting')
    return SAMPLE_MS
  }

  stop(): void {
    this.#components.limitations.set(TOPIC, undefined)
  }

  #ownPorts(): NodePorts {
    const { store, raft, ownStates, servedPorts } = this.#components
    const services = store.list('services')
    const addresses = ownStates()
      .filter(({ error }) => error === undefined)
      .map(({ address, isHeld }) => ({
        address,
        isHeld,
        published: publishedOn(services, address).map(({ key }) => key),
        served: servedPorts(address),
      }))
    return {
      index: store.index,
      serviceVersion: services.reduce((last, { meta }) => Math.max(last, meta.version), 0),
      hasLeader: raft.leader !== undefined,
      addresses,
    }
  }

  async #maybeAsk(state: string): Promise<void> {
    const { nodeId, mesh } = this.#components
    const peers = sharingNodes(this.#components).filter(({ id }) => id !== nodeId)
    const reachableIds = peers.flatMap(({ id }) => (mesh.peer(id)?.reachable === true ? id : []))
    const hasChanged = state !== this.#announced || reachableIds.join() !== this.#reachableIds
    if (!hasChanged && !this.#mustAsk) return
    this.#announced = state
    this.#reachableIds = reachableIds.join()
    this.#mustAsk = false
    this.#answers = await Promise.all(peers.map((node) => this.#ask(node, hasChanged)))
    const silent = this.#answers.filter(({ ports }) => ports === 'silent')
    if (silent.some(({ node }) => reachableIds.includes(node.id))) this.#announced = ''
  }

  async #ask(node: Node, hasChanged: boolean): Promise<Answer> {
    const { mesh, signal, log } = this.#components
    try {
      const options = { signal, timeoutMs: TIMEOUT_MS }
      return { node, ports: await mesh.request(node.id, PORTS_METHOD, { hasChanged }, options) }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: node.id, err: error }, 'cannot compare published ports')
      return { node, ports: error.code === 'UNIMPLEMENTED' ? 'older' : 'silent' }
    }
  }

  #compare(own: Candidate): Failure[] {
    const sharingIds = new Set(sharingNodes(this.#components, own.address).map(({ id }) => id))
    const group = this.#answers.filter(({ node }) => sharingIds.has(node.id))
    const peers = group
      .flatMap(({ node, ports }) =>
        typeof ports === 'string' ? [] : candidatesIn(ports, node.description.hostname),
      )
      .filter(({ address }) => address === own.address)
    const olderHostnames = group
      .filter(({ ports }) => ports === 'older')
      .map(({ node }) => node.description.hostname)
    // An older node could win the election without serving any port, and would never yield.
    const shouldYield =
      olderHostnames.length === 0 &&
      (isOutranked(own, peers) || this.#isServedWithoutDaemon(own, sharingIds))
    const isAlone = peers.length + olderHostnames.length === 0
    this.#step(own, shouldYield, isAlone && this.#hasOnlyUnusedBranches(sharingIds))
    const closedPorts =
      own.isHeld && !shouldYield
        ? closedPortsFailure(this.#components, own, { peers, olderHostnames })
        : undefined
    return [closedPorts, behindFailure(own, peers)].filter((failure) => failure !== undefined)
  }

  /** A primary that has lost only its daemon is not replaced, so its ports need the address. */
  #isServedWithoutDaemon(own: Candidate, sharingIds: ReadonlySet<string>): boolean {
    const { store, pairs } = this.#components
    const primariesOf = (serviceId: string): string[] => [
      ...pairs()
        .filter(({ pair, isPartnerServing }) => pair.serviceId === serviceId && isPartnerServing)
        .map(({ partnerNodeId }) => partnerNodeId),
      ...store
        .find('tasks', 'serviceId', serviceId)
        .flatMap((task) => (confirmsPrimary(task) ? (task.standby?.partnerNodeId ?? []) : [])),
    ]
    if (own.isHeld) return false
    return publishedOn(store.list('services'), own.address)
      .filter(({ key, isHostMode }) => isHostMode && !own.served.includes(key))
      .some(({ service }) => primariesOf(service.id).some((id) => sharingIds.has(id)))
  }

  /**
   * When a split LAN heals, VRRP settles before the pair does. The address must not go to the
   * branch that is about to lose, which would take the clients' next writes with it.
   */
  #hasOnlyUnusedBranches(sharingIds: ReadonlySet<string>): boolean {
    const branches = this.#components
      .pairs()
      .filter(
        ({ partnerNodeId, isUnused }) => isUnused !== undefined && sharingIds.has(partnerNodeId),
      )
    return branches.length > 0 && branches.every(({ isUnused }) => isUnused)
  }

  #step({ address, isHeld }: Candidate, shouldYield: boolean, defers: boolean): void {
    const { clock, log, onDecision } = this.#components
    const wasYielding = this.isYielding(address)
    const timer = this.#yieldTimers.get(address) ?? new YieldTimer()
    this.#yieldTimers.set(address, timer)
    timer.step({ isOutranked: shouldYield, isHeld }, clock.monotonicMs())
    if (defers) this.#deferred.add(address)
    else this.#deferred.delete(address)
    if (this.isYielding(address) === wasYielding) return
    if (isHeld && !wasYielding && !defers)
      log.info({ address }, 'giving the floating address to a node that serves its ports')
    onDecision()
  }
}

/** The index changes with every commit, and matters only without a leader. */
function summarise(ports: NodePorts): string {
  return JSON.stringify({ ...ports, index: ports.hasLeader ? 0 : ports.index })
}

function candidatesIn({ addresses, ...node }: NodePorts, hostname: string): Candidate[] {
  return addresses.map((entry) => ({ ...node, ...entry, hostname }))
}

function behindFailure(own: Candidate, peers: readonly Candidate[]): Failure | undefined {
  const ahead = peers.filter((peer) => isBehind(own, peer)).map(({ hostname }) => hostname)
  if (ahead.length === 0) return undefined
  const effect = 'so it leaves its floating addresses to any node that serves the same ports'
  return {
    message: `the node is behind ${nameList(ahead)} and has missed changes to services, ${effect}`,
    advice: 'restore the connection to the managers, and the node catches up by itself',
  }
}
