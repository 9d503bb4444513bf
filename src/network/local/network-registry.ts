/**
 * Which networks this node has of its own: the predefined `bridge`, which nobody makes or removes,
 * and those that users made. They are kept in files and outlive daemon and reboot.
 */
import { createHash } from 'node:crypto'
import { wallTimeText } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { LocalNetwork, LocalNetworkRequest } from './local-network.ts'
import {
  BRIDGE_OPTION,
  MTU_OPTION,
  assertNetworkName,
  parseMtu,
} from '../../store/specs/network-options.ts'
import type { Random } from '../../base/random.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { chooseRange } from './addresses.ts'
import type { TakenRange } from './addresses.ts'
import type { NetworkFiles } from './network-files.ts'

/** The network that is always there. */
export const PREDEFINED = 'bridge'

const ID_BYTES = 32
const OPTIONS: readonly string[] = [MTU_OPTION, BRIDGE_OPTION]
/** What Linux takes, without what would have to be quoted somewhere. */
const DEVICE_NAME = /^[a-zA-Z][a-zA-Z0-9_.-]{0,14}$/

/** What the registry needs. */
interface RegistryComponents {
  readonly clock: Clock
  readonly random: Random
  readonly files: NetworkFiles
  /** Ranges that the host and the swarm use. */
  readonly takenRanges: () => Promise<readonly TakenRange[]>
}

/** The networks, by id. One change at a time. */
export class NetworkRegistry {
  readonly #components: RegistryComponents
  readonly #networks = new Map<string, LocalNetwork>()

  constructor(components: RegistryComponents) {
    this.#components = components
  }

  /** Reads what is kept; the first time the predefined network gets its range. */
  async load(dataDirectory: string): Promise<void> {
    for (const network of await this.#components.files.networks()) {
      this.#networks.set(network.id, network)
    }
    if (this.find(PREDEFINED) !== undefined) return
    const id = createHash('sha256').update(`skein bridge ${dataDirectory}`).digest('hex')
    await this.#keepPredefined(id)
  }

  /** In the order of their names. */
  list(): readonly LocalNetwork[] {
    return [...this.#networks.values()].toSorted((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** By id, name, or what an id begins with. */
  find(reference: string): LocalNetwork | undefined {
    const all = this.list()
    const exact = this.#networks.get(reference) ?? all.find(({ name }) => name === reference)
    if (exact !== undefined || reference === '') return exact
    const begun = all.filter(({ id }) => id.startsWith(reference))
    return begun.length === 1 ? begun[0] : undefined
  }

  /** @throws NOT_FOUND */
  get(id: string): LocalNetwork {
    const network = this.#networks.get(id)
    if (network !== undefined) return network
    throw new SwarmError('NOT_FOUND', `network ${id} not found`)
  }

  /** @throws INVALID_ARGUMENT, ALREADY_EXISTS, UNIMPLEMENTED, and what choosing a range throws */
  create(request: LocalNetworkRequest): Promise<LocalNetwork> {
    const { name, options = {} } = request
    assertNetworkName(name)
    parseMtu(name, options)
    const unknown = Object.keys(options).find((option) => !OPTIONS.includes(option))
    if (unknown !== undefined) {
      const known = OPTIONS.join(', ')
      const message = `network ${name}: bridge has no option "${unknown}"; it has ${known}`
      throw new SwarmError('UNIMPLEMENTED', message)
    }
    this.#assertBridgeName(name, options[BRIDGE_OPTION])
    if (this.list().some((network) => network.name === name)) {
      throw new SwarmError('ALREADY_EXISTS', `network with name ${name} already exists`)
    }
    const id = request.id ?? Buffer.from(this.#components.random.bytes(ID_BYTES)).toString('hex')
    return this.#keep({ id }, request)
  }

  async remove(id: string): Promise<void> {
    await this.#components.files.dropNetwork(id)
    this.#networks.delete(id)
  }

  /**
   * The network with a range that is free on the host: another one than before, if its user named
   * none. @throws FAILED_PRECONDITION the one that he named is not free any more
   */
  async usable(id: string): Promise<LocalNetwork> {
    const network = this.get(id)
    try {
      chooseRange(network, await this.#takenRanges(id))
      return network
    } catch (error) {
      if (network.isRangeFixed || !isSwarmError(error, 'FAILED_PRECONDITION')) throw error
      const { subnet: _subnet, gateway: _gateway, ...request } = network
      return await this.#keep(network, request)
    }
  }

  #assertBridgeName(network: string, device: string | undefined): void {
    if (device === undefined) return
    const subject = `network ${network}: device name "${device}"`
    if (!DEVICE_NAME.test(device)) {
      const rule = 'has more than 15 characters, or others than letters, digits, "_", "." and "-"'
      throw new SwarmError('INVALID_ARGUMENT', `${subject} ${rule}`)
    }
    const other = this.list().find(({ options }) => options?.[BRIDGE_OPTION] === device)
    if (other === undefined) return
    throw new SwarmError('ALREADY_EXISTS', `${subject} is that of network ${other.name}`)
  }

  /** On a host that uses everything the first container says so, not the start of the daemon. */
  async #keepPredefined(id: string): Promise<LocalNetwork> {
    const request = { name: PREDEFINED }
    try {
      return await this.#keep({ id }, request)
    } catch (error) {
      if (!isSwarmError(error, 'RESOURCE_EXHAUSTED')) throw error
      return await this.#keep({ id }, request, [])
    }
  }

  /** Gives a network its range, and keeps it. */
  async #keep(
    { id, createdAt }: { readonly id: string; readonly createdAt?: string },
    request: LocalNetworkRequest,
    taken?: readonly TakenRange[],
  ): Promise<LocalNetwork> {
    const network = {
      ...withoutUndefined(request),
      name: request.name,
      id,
      createdAt: createdAt ?? wallTimeText(this.#components.clock.wallMs()),
      isRangeFixed: request.subnet !== undefined,
      ...chooseRange(request, taken ?? (await this.#takenRanges(id))),
    }
    await this.#components.files.keepNetwork(network)
    this.#networks.set(id, network)
    return network
  }

  /** Ranges that a network cannot have. */
  async #takenRanges(id: string): Promise<readonly TakenRange[]> {
    const others = this.list().filter((network) => network.id !== id)
    const ours = others.map(({ name, subnet }) => ({ range: subnet, holder: `network ${name}` }))
    return [...ours, ...(await this.#components.takenRanges())]
  }
}
