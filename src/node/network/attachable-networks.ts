/**
 * Connects standalone containers to the swarm's attachable networks. A container can outlive this
 * node's swarm membership, and can start before the daemon has resumed that membership, so
 * containers use this class instead of the membership itself.
 */
import { taskNetworking } from '../../agent/task-plan.ts'
import { preconditionError, SwarmError } from '../../base/errors.ts'
import { taskMac } from '../../host/kernel-names.ts'
import { ipv4Range } from '../../base/ipv4.ts'
import {
  isSwarmEndpoint,
  type AttachableNetworks,
  type Endpoint,
  type EndpointRequest,
  type JoiningContainer,
} from '../../network/local/local-network.ts'
import { findNetwork } from '../../control/allocator/networks.ts'
import type { KnownNames } from '../../network/dns/responder.ts'
import type { DeviceEndpoint } from '../../network/local/network-files.ts'
import type { OverlayDataPlane } from '../../network/local/endpoints.ts'
import { features, releaseWithout } from '../../store/features.ts'
import { assertAttachable, type Network } from '../../store/tables/networks.ts'
import { AttachmentReporter, type ReporterComponents } from './attachment-reporter.ts'
import type { MembershipNetwork } from './membership-network.ts'
import type { PlaneTaskNetworks } from './plane-task-networks.ts'

/** The components that exist only while this node is in a swarm. */
interface OverlayMembership extends Omit<ReporterComponents, 'held'> {
  readonly network: Pick<MembershipNetwork, 'names' | 'resolver'>
  readonly taskNetworks: PlaneTaskNetworks | undefined
}

interface Membership extends OverlayMembership {
  readonly reporter: AttachmentReporter
}

export class NodeAttachableNetworks implements AttachableNetworks, OverlayDataPlane {
  readonly #held = new Set<string>()
  readonly #opened = Promise.withResolvers<void>()
  #membership: Membership | undefined

  /** Called once the daemon has resumed its membership, or has found that it cannot. */
  onOpened(): void {
    this.#opened.resolve()
  }

  /** Called once this node's swarm networking is running. */
  start(membership: OverlayMembership): void {
    const reporter = new AttachmentReporter({ ...membership, held: this.#held })
    this.#membership = { ...membership, reporter }
  }

  /** Detaches from the membership. Containers stay connected. */
  async stop(): Promise<void> {
    const { reporter } = this.#membership ?? {}
    this.#membership = undefined
    await reporter?.stop()
  }

  nameOf(networkId: string): string | undefined {
    return this.#membership?.store.get('networks', networkId)?.spec.Name
  }

  checked(request: EndpointRequest): EndpointRequest {
    const { id, spec } = this.#resolveUsable(request.network).found
    if (request.address === undefined) return { ...request, network: id }
    const reason =
      "containers get an address from their node's subnet; use a name or an alias instead"
    throw new SwarmError('UNIMPLEMENTED', `network ${spec.Name}: --ip is not supported: ${reason}`)
  }

  async join<T>(readContainer: () => JoiningContainer, connect: () => Promise<T>): Promise<T> {
    await this.#opened.promise
    for (const { network } of readContainer().endpoints.filter(isSwarmEndpoint))
      this.#resolveUsable(network)
    return await (this.#membership?.reporter.claim(readContainer, connect) ?? connect())
  }

  hold(containerId: string): void {
    this.#held.add(containerId)
  }

  async release(containerId: string): Promise<void> {
    this.#held.delete(containerId)
    await this.report(containerId)
  }

  async report(containerId: string): Promise<void> {
    await this.#membership?.reporter.report(containerId)
  }

  async names(): Promise<KnownNames | undefined> {
    return await this.#membership?.network.names()
  }

  async plug(
    containerId: string,
    { network, device }: Pick<DeviceEndpoint, 'network' | 'device'>,
  ): Promise<Endpoint> {
    const { found, taskNetworks, membership } = this.#resolveUsable(network)
    const { store, nodeId, reporter } = membership
    const stored = reporter.stored(containerId)
    const context = { nameservers: [], networkOf: (id: string) => store.get('networks', id) }
    const networking = taskNetworking({ ...stored, ports: [] }, store.get('nodes', nodeId), context)
    if (stored === undefined || networking === undefined) {
      throw new SwarmError('UNAVAILABLE', `network ${found.spec.Name}: not ready yet; try again`)
    }
    // A subnet that the user did not specify comes from the address pools, so the pools cover it
    // even before it is allocated.
    const range = found.subnet ?? found.spec.IPAM?.Config?.[0]?.Subnet ?? ''
    const ranges = [...(store.cluster()?.addressPools ?? []), range].filter((cidr) => cidr !== '')
    await membership.network.resolver()
    await taskNetworks.plug(containerId, networking, { device, ranges })
    return {
      network,
      address: stored.address,
      prefixLength: ipv4Range(networking.cidr).prefix,
      gateway: found.spec.Internal === true ? '' : networking.gateway,
      mac: taskMac(networking.cidr),
    }
  }

  /**
   * Finds a network and checks that containers on this node can attach to it.
   * @throws NOT_FOUND, PERMISSION_DENIED, FAILED_PRECONDITION
   */
  #resolveUsable(reference: string): {
    readonly found: Network
    readonly taskNetworks: PlaneTaskNetworks
    readonly membership: Membership
  } {
    const membership = this.#membership
    const found = membership && findNetwork(membership.store, reference)
    if (membership === undefined || found === undefined) {
      throw new SwarmError('NOT_FOUND', `network ${reference} not found`)
    }
    assertAttachable(found)
    const { store, taskNetworks } = membership
    const subject = `network ${found.spec.Name}: containers cannot attach`
    if (!features(store).attachableNetworks) {
      const release = releaseWithout('attachableNetworks')
      const advice = 'upgrade them, or run skein swarm upgrade --force to continue without them'
      throw preconditionError(`${subject} while the swarm has nodes of Skein ${release}; ${advice}`)
    }
    if (taskNetworks?.plane !== undefined) return { found, taskNetworks, membership }
    const reason =
      'it uses the userspace load balancer and has no overlay; run skein info to see why'
    throw preconditionError(`${subject} on this node: ${reason}`)
  }
}
