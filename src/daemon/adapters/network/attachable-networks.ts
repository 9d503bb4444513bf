/**
 * The swarm's attachable networks, for containers of this node alone. These containers outlive
 * memberships and start before one is taken up, so this stands between the two.
 */
import { taskNetworking } from '../../../agent/task-plan.ts'
import { SwarmError } from '../../../base/errors.ts'
import { taskMac } from '../../../host/kernel-names.ts'
import { ipv4Range } from '../../../base/ipv4.ts'
import { isOfSwarm } from '../../../network/local/local-network.ts'
import type {
  AttachableNetworks,
  Endpoint,
  EndpointRequest,
  JoiningContainer,
} from '../../../network/local/local-network.ts'
import { findNetwork } from '../../../control/allocator/networks.ts'
import type { KnownNames } from '../../../network/dns/responder.ts'
import type { Place } from '../../../network/local/network-files.ts'
import type { OverlayPlane } from '../../../network/local/endpoints.ts'
import { features, releaseWithout } from '../../../store/features.ts'
import { assertAttachable } from '../../../store/tables/networks.ts'
import type { Network } from '../../../store/tables/networks.ts'
import { AttachmentReporter } from './attachment-reporter.ts'
import type { ReporterComponents } from './attachment-reporter.ts'
import type { MembershipNetwork } from './membership-network.ts'
import type { PlaneTaskNetworks } from './plane-task-networks.ts'

/** What a membership brings. */
interface OverlayMembership extends Omit<ReporterComponents, 'held'> {
  readonly network: Pick<MembershipNetwork, 'names' | 'resolver'>
  readonly cables: PlaneTaskNetworks | undefined
}

interface Membership extends OverlayMembership {
  readonly reporter: AttachmentReporter
}

/** See the module. */
export class NodeAttachableNetworks implements AttachableNetworks, OverlayPlane {
  readonly #held = new Set<string>()
  readonly #opened = Promise.withResolvers<void>()
  #membership: Membership | undefined

  /** The daemon has taken up its membership, or knows that it cannot now. */
  onOpened(): void {
    this.#opened.resolve()
  }

  /** A membership's network runs. */
  start(membership: OverlayMembership): void {
    const reporter = new AttachmentReporter({ ...membership, held: this.#held })
    this.#membership = { ...membership, reporter }
  }

  /** Containers stay connected. */
  async stop(): Promise<void> {
    const { reporter } = this.#membership ?? {}
    this.#membership = undefined
    await reporter?.stop()
  }

  nameOf(networkId: string): string | undefined {
    return this.#membership?.store.get('networks', networkId)?.spec.Name
  }

  checked(request: EndpointRequest): EndpointRequest {
    const { id, spec } = this.#usable(request.network).found
    if (request.address === undefined) return { ...request, network: id }
    const why = "containers get an address of their node's subnet; use a name or an alias"
    throw new SwarmError('UNIMPLEMENTED', `network ${spec.Name}: --ip is not supported: ${why}`)
  }

  async join<T>(read: () => JoiningContainer, connect: () => Promise<T>): Promise<T> {
    await this.#opened.promise
    for (const { network } of read().endpoints.filter(isOfSwarm)) this.#usable(network)
    return await (this.#membership?.reporter.claim(read, connect) ?? connect())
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
    { network, device }: Pick<Place, 'network' | 'device'>,
  ): Promise<Endpoint> {
    const { found, cables, membership } = this.#usable(network)
    const { store, nodeId, reporter } = membership
    const stored = reporter.stored(containerId)
    const about = { nameservers: [], networkOf: (id: string) => store.get('networks', id) }
    const networking = taskNetworking({ ...stored, ports: [] }, store.get('nodes', nodeId), about)
    if (stored === undefined || networking === undefined) {
      throw new SwarmError('UNAVAILABLE', `network ${found.spec.Name}: is not ready; try again`)
    }
    // Any other range is cut from the pools, perhaps only in a moment.
    const range = found.subnet ?? found.spec.IPAM?.Config?.[0]?.Subnet ?? ''
    const ranges = [...(store.cluster()?.addressPools ?? []), range].filter((one) => one !== '')
    await membership.network.resolver()
    await cables.plug(containerId, networking, { device, ranges })
    return {
      network,
      address: stored.address,
      prefixLength: ipv4Range(networking.cidr).prefix,
      gateway: found.spec.Internal === true ? '' : networking.gateway,
      mac: taskMac(networking.cidr),
    }
  }

  /** @throws NOT_FOUND, PERMISSION_DENIED, FAILED_PRECONDITION */
  #usable(reference: string): {
    readonly found: Network
    readonly cables: PlaneTaskNetworks
    readonly membership: Membership
  } {
    const membership = this.#membership
    const found = membership && findNetwork(membership.store, reference)
    if (membership === undefined || found === undefined) {
      throw new SwarmError('NOT_FOUND', `network ${reference} not found`)
    }
    assertAttachable(found)
    const { store, cables } = membership
    const subject = `network ${found.spec.Name}: containers cannot attach`
    if (!features(store).attachableNetworks) {
      const release = releaseWithout('attachableNetworks')
      const advice = 'upgrade them, or go on without them by skein swarm upgrade --force'
      const message = `${subject} while the swarm has nodes of Skein ${release}; ${advice}`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    if (cables?.plane !== undefined) return { found, cables, membership }
    const why = 'it balances in userspace and has no overlay; skein info says why'
    throw new SwarmError('FAILED_PRECONDITION', `${subject} on this node: ${why}`)
  }
}
