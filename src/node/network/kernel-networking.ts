/** Opens the parts of a member's network that live in the kernel, and connects them. */
import type { Agent } from '../../agent/agent.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { CarrierComponents, PacketCarrier } from '../../network/carrier/packet-carrier.ts'
import type { DataPlane } from '../../network/plane/plane.ts'
import { DataPlaneReconciler } from '../../network/plane/plane-reconciler.ts'
import type { ReconciledDataPlane } from '../../network/plane/plane-reconciler.ts'
import type { RepairWatch } from '../../network/repair/kernel-repairs.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import { OverlayPaths, type PathLinks } from '../../network/paths/overlay-paths.ts'
import { WireguardPaths } from '../../network/wireguard/wireguard-paths.ts'
import type { WireguardComponents } from '../../network/wireguard/wireguard-paths.ts'
import type { StoreView } from '../../store/view.ts'
import type { KernelBalancer, HostKernel } from './host-kernel.ts'
import { NetworkPolicy } from './network-policy.ts'
import type { TaskDataPlane } from './plane-task-networks.ts'
import type { ClockAndLog } from '../../base/components.ts'

export interface KernelComponents extends ClockAndLog {
  readonly store: StoreView
  readonly kernel: HostKernel
  /** This node's local view of its tasks. */
  readonly ownTasks: Pick<Agent, 'tasks' | 'onChange'>
  readonly links: PathLinks
  /** Opens a stream to another node's packet carrier. @throws UNAVAILABLE */
  readonly openPackets: CarrierComponents['openStream']
  readonly exchangeKeys: WireguardComponents['exchangeKeys']
}

export interface KernelNetworking {
  readonly plane: DataPlane
  readonly carrier: PacketCarrier | undefined
  readonly balancer: KernelBalancer
  readonly reconciler: DataPlaneReconciler
  readonly policy: NetworkPolicy
  readonly paths: OverlayPaths
  readonly wireguard: WireguardPaths
}

/** Opens the kernel components. Returns undefined in userspace mode or if they cannot be opened. */
export async function openKernel(
  components: KernelComponents & { readonly onPass: () => void },
  nodeId: string,
): Promise<KernelNetworking | undefined> {
  const { kernel, store, clock, log, ownTasks, links, exchangeKeys, onPass } = components
  let plane: DataPlane | undefined
  try {
    const carrier = kernel.openCarrier(components.openPackets)
    plane = await kernel.openPlane(nodeId, carrier)
    const balancer = await kernel.openBalancer(nodeId)
    if (plane === undefined || balancer === undefined) return undefined
    const openEcho = kernel.openEcho.bind(kernel)
    const hasFallback = (id: string): boolean =>
      [nodeId, id].every((end) => store.get('nodes', end)?.description.encrypts === true)
    const paths = new OverlayPaths({ clock, log, links, hasFallback, openEcho })
    const changed = (): void => reconciler.markDirty()
    const wireguard = new WireguardPaths({
      clock,
      log,
      links: {
        linkTo: (id) => links.linkTo(id),
        meteredMs: (id) => links.meteredMs(id),
        onChange: (listener) => paths.tested.onChange(listener),
      },
      defersLink: (id) => paths.defersLink(id),
      openEcho,
      exchangeKeys,
      changed,
    })
    const policy = new NetworkPolicy({ store, clock, log, ownTasks, plane, onPass }, { nodeId })
    const reconciler = new DataPlaneReconciler(
      {
        store,
        plane: withFollowers({ paths, wireguard, policy }, plane, kernel),
        clock,
        log,
        ownTasks,
        relays: paths,
        onPass,
      },
      { nodeId },
    )
    const opened = { plane, carrier, balancer, reconciler, policy, paths, wireguard }
    kernel.fallBack(undefined)
    if (kernel.networks !== undefined) kernel.networks.plane = toTaskDataPlane(opened)
    return opened
  } catch (error) {
    if (!isSwarmError(error)) throw error
    log.error({ err: error }, 'cannot balance in the kernel; using userspace')
    kernel.fallBack(error)
    await plane?.[Symbol.asyncDispose]()
    return undefined
  }
}

/** Has the data plane and the network rules repaired when another program changes them. */
export async function watchKernel(
  { repairs }: HostKernel,
  { plane, reconciler, policy }: KernelNetworking,
  nodeId: string,
): Promise<readonly RepairWatch[]> {
  if (repairs === undefined) return []
  const { policyTable } = kernelNames(nodeId)
  const subject = "the overlay's devices, routes or nftables rules"
  return [
    await repairs.watch({ subject, repair: () => reconciler.repair() }, plane.events),
    await repairs.watch(
      { subject: `the table ${policyTable}`, repair: () => policy.repair() },
      {
        sockets: plane.events.sockets,
        isAffectedBy: (event) => event.type === 'table' && event.name === policyTable,
      },
    ),
  ]
}

/** Wraps the data plane so that the components that depend on it learn of each applied state. */
function withFollowers(
  { paths, wireguard, policy }: Pick<KernelNetworking, 'paths' | 'wireguard' | 'policy'>,
  plane: DataPlane,
  { firewall }: HostKernel,
): ReconciledDataPlane {
  return {
    apply: async (desired, touched) => {
      const report = await plane.apply({ ...desired, wireguard: wireguard.peers }, touched)
      policy.onPlaneApplied()
      firewall?.onNeedsChanged()
      if (plane.mtu !== undefined) paths.follow(desired, plane.mtu)
      await wireguard.follow(desired, plane.tunnels)
      return report
    },
    forget: () => plane.forget(),
    forgetIfChanged: () => plane.forgetIfChanged(),
  }
}

/** Adapts the data plane to the interface used for connecting tasks. */
function toTaskDataPlane({ plane, reconciler, policy }: KernelNetworking): TaskDataPlane {
  return {
    ensure: async () => {
      await reconciler.ensure()
      await policy.ensure({ isRestricted: false })
    },
    guards: (taskId) => plane.guards(taskId),
    get mtu() {
      return plane.mtu
    },
    get encrypts() {
      return plane.encrypts
    },
    get ipv6Prefix() {
      return reconciler.desired?.ipv6Prefix
    },
  }
}
