/**
 * The registry of node-local networks: the predefined `bridge`, which cannot be created or removed,
 * and those that users create. They are stored in files and survive restarts and reboots.
 */
import { createHash } from 'node:crypto'
import { at } from '../../base/assert.ts'
import { wallTimeText, type Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { PREDEFINED_NETWORK } from './local-network.ts'
import type { AddressPool, LocalNetwork, LocalNetworkRequest } from './local-network.ts'
import { BRIDGE_OPTION, assertNetworkName } from '../../store/specs/network-options.ts'
import type { Random } from '../../base/random.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { EventSink } from '../../base/event-log.ts'
import { isInPools, poolsFor } from './address-pools.ts'
import { assertFree, chooseSubnets, type TakenRange } from './addresses.ts'
import { assertBridgeOptions, wantsIpv6 } from './bridge-options.ts'
import type { NetworkFiles } from './network-files.ts'
import { isForTasks } from './task-bridges.ts'

const ID_BYTES = 32

interface RegistryComponents {
  readonly clock: Clock
  readonly random: Random
  readonly files: NetworkFiles
  readonly events?: EventSink | undefined
  /** The configured address pools. */
  readonly pools: readonly AddressPool[]
  /** Returns the ranges that the host and the swarm use, apart from that network. */
  readonly takenRanges: (id: string) => Promise<readonly TakenRange[]>
}

/** Holds the networks by ID. Changes must not overlap. */
export class NetworkRegistry {
  readonly #components: RegistryComponents
  readonly #networks = new Map<string, LocalNetwork>()

  constructor(components: RegistryComponents) {
    this.#components = components
  }

  /** Loads the stored networks, and creates the predefined one on first use. */
  async load(dataDirectory: string): Promise<void> {
    for (const network of await this.#components.files.networks()) {
      this.#networks.set(network.id, network)
    }
    if (this.find(PREDEFINED_NETWORK) !== undefined) return
    const id = createHash('sha256').update(`skein bridge ${dataDirectory}`).digest('hex')
    await this.#savePredefined(id)
  }

  /** Returns the networks sorted by name. */
  list(): readonly LocalNetwork[] {
    return [...this.#networks.values()].toSorted((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** Finds a network by ID, name or unique ID prefix. */
  find(reference: string): LocalNetwork | undefined {
    const all = this.list().filter((network) => !isForTasks(network))
    const exact =
      all.find(({ id }) => id === reference) ?? all.find(({ name }) => name === reference)
    if (exact !== undefined || reference === '') return exact
    const matches = all.filter(({ id }) => id.startsWith(reference))
    return matches.length === 1 ? matches[0] : undefined
  }

  has(id: string): boolean {
    return this.#networks.has(id)
  }

  /** @throws NOT_FOUND */
  get(id: string): LocalNetwork {
    const network = this.#networks.get(id)
    if (network !== undefined) return network
    throw new SwarmError('NOT_FOUND', `network ${id} not found`)
  }

  /** @throws INVALID_ARGUMENT, ALREADY_EXISTS, UNIMPLEMENTED, or any error from `chooseSubnets` */
  async create(request: LocalNetworkRequest): Promise<LocalNetwork> {
    const { name, options = {} } = request
    assertNetworkName(name)
    assertBridgeOptions(request)
    this.#assertBridgeNameFree(name, options[BRIDGE_OPTION])
    if (!isForTasks({ id: request.id ?? '' }) && this.find(name)?.name === name) {
      throw new SwarmError('ALREADY_EXISTS', `network with name ${name} already exists`)
    }
    const id = request.id ?? Buffer.from(this.#components.random.bytes(ID_BYTES)).toString('hex')
    const network = await this.#save({ id }, { ...request, hasIpv6: wantsIpv6(request) })
    this.#emit('create', network)
    return network
  }

  async remove(id: string): Promise<void> {
    const network = this.get(id)
    await this.#components.files.dropNetwork(id)
    this.#networks.delete(id)
    this.#emit('destroy', network)
  }

  #emit(action: 'create' | 'destroy', { id, name }: LocalNetwork): void {
    if (isForTasks({ id })) return
    const attributes = { name, type: 'bridge' }
    this.#components.events?.emit({ type: 'network', action, id, attributes })
  }

  /**
   * Returns the network after checking that its subnets are still free on the host. If one is
   * taken, those that the user did not choose are allocated again.
   * @throws FAILED_PRECONDITION if a subnet that the user chose is no longer free
   */
  async ensureSubnetFree(id: string): Promise<LocalNetwork> {
    const network = this.get(id)
    const taken = await this.#takenRanges(id)
    try {
      for (const { subnet } of network.subnets) assertFree(network.name, subnet, taken)
      return network
    } catch (error) {
      if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
      return await this.reallocate(network)
    }
  }

  /** Returns the predefined network if it lies outside the configured pools. */
  misplacedPredefined(): LocalNetwork | undefined {
    const network = this.find(PREDEFINED_NETWORK)
    if (network === undefined) return undefined
    const pools = poolsFor('ipv4', this.#components.pools, network.id)
    return isInPools(network.subnet, pools) ? undefined : network
  }

  /** Replaces the subnets that the user did not choose. The network must be unused. */
  reallocate(network: LocalNetwork): Promise<LocalNetwork> {
    const subnets = network.subnets.filter(({ isAutomatic }) => isAutomatic !== true)
    const requests = subnets.map((subnet) => subnet.given ?? subnet)
    return this.#save(network, { ...network, subnets: requests })
  }

  #assertBridgeNameFree(network: string, device: string | undefined): void {
    if (device === undefined) return
    const subject = `network ${network}: device name "${device}"`
    const other = this.list().find(({ options }) => options?.[BRIDGE_OPTION] === device)
    if (other === undefined) return
    throw new SwarmError('ALREADY_EXISTS', `${subject} is already used by network ${other.name}`)
  }

  /**
   * Stores the predefined network. If no subnet is free, the network is stored with a conflicting
   * one, so that the daemon still starts and the error surfaces when the first container connects.
   */
  async #savePredefined(id: string): Promise<LocalNetwork> {
    const request = { name: PREDEFINED_NETWORK }
    try {
      return await this.#save({ id }, request)
    } catch (error) {
      if (!isSwarmError(error, 'RESOURCE_EXHAUSTED')) throw error
      return await this.#save({ id }, request, [])
    }
  }

  /** Allocates the subnets of a network and stores it. */
  async #save(
    { id, createdAt }: { readonly id: string; readonly createdAt?: string },
    request: LocalNetworkRequest,
    taken?: readonly TakenRange[],
  ): Promise<LocalNetwork> {
    const unavailable = taken ?? (await this.#takenRanges(id))
    const subnets = chooseSubnets({ ...request, id }, unavailable, this.#components.pools)
    const { subnet, gateway } = at(subnets, 0)
    const network = {
      ...withoutUndefined(request),
      name: request.name,
      id,
      createdAt: createdAt ?? wallTimeText(this.#components.clock.wallMs()),
      isRangeFixed: subnets.some(({ isAutomatic }) => isAutomatic !== true),
      subnets,
      subnet,
      gateway,
    }
    await this.#components.files.saveNetwork(network)
    this.#networks.set(id, network)
    return network
  }

  /** Returns the ranges that are unavailable to a network. */
  async #takenRanges(id: string): Promise<readonly TakenRange[]> {
    const others = this.list().filter((network) => network.id !== id)
    const ours = others.flatMap(({ name, subnets }) =>
      subnets.map(({ subnet }) => ({ range: subnet, holder: `network ${name}` })),
    )
    return [...ours, ...(await this.#components.takenRanges(id))]
  }
}
