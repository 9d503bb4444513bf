/**
 * Connects tasks to the kernel data plane using netlink. While this node has no data plane, it
 * falls back to `runtime/bridge-task-networks.ts`. Both use the same device names, so disconnecting
 * and removing work the same way for either.
 */
import { existsSync } from 'node:fs'
import type { TaskBridge, TaskNetworking, TaskNetworks } from '../../runtime/executor.ts'
import { cannotEncryptError } from '../../runtime/network-errors.ts'
import { defined } from '../../base/assert.ts'
import { SwarmError, isDiskError, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Native } from '../../host/addon.ts'
import type { NamespaceMaker } from '../../host/kernel-names.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { routeLoopbackAddress } from '../../network/dns/loopback-address.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { TaskLinks, type VethEnd, type TaskLink } from '../../network/plane/task-links.ts'
import type { NodeLocalNetworks } from '../../network/local/local-networks.ts'
import { instanceOf } from '../../network/local/task-bridges.ts'

/** The part of a membership's data plane that is needed to connect tasks. */
export interface TaskDataPlane {
  /** Resolves once the data plane includes every task that this node knows about. */
  ensure(): Promise<void>
  /** Whether the packets that the task sends on its bridge port are filtered. */
  guards(taskId: string): boolean
  /** MTU of the overlay; undefined until its devices exist. */
  readonly mtu: number | undefined
  /** Whether tasks on encrypted networks can run here. */
  readonly encrypts: boolean
  /** Undefined if no network has IPv6 enabled. */
  readonly ipv6Prefix: string | undefined
}

interface PlaneTaskNetworksComponents {
  readonly native: Native
  readonly log: Logger
  /** The fallback for a node without a data plane. */
  readonly simple: Pick<TaskNetworks, 'attach'>
}

/** Task networking on a host with the netlink addon. It must be disposed. */
export class PlaneTaskNetworks implements TaskNetworks, AsyncDisposable {
  readonly #components: PlaneTaskNetworksComponents
  readonly #links: TaskLinks
  /** Set by the membership's network while the node uses the kernel data plane. */
  plane: TaskDataPlane | undefined
  /** Set once they have been opened. */
  localNetworks: Pick<NodeLocalNetworks, 'attachTask' | 'detach' | 'placed'> | undefined

  private constructor(components: PlaneTaskNetworksComponents, links: TaskLinks) {
    this.#components = components
    this.#links = links
  }

  /** @throws NetlinkError */
  static async open(components: PlaneTaskNetworksComponents): Promise<PlaneTaskNetworks> {
    return new PlaneTaskNetworks(components, await TaskLinks.open(components.native))
  }

  async attach(
    taskId: string,
    networking: TaskNetworking,
    create?: NamespaceMaker,
  ): Promise<string> {
    const { plane } = this
    if (plane === undefined) return this.#components.simple.attach(taskId, networking, create)
    const link = await prepareLink(taskId, networking, plane)
    await this.#leaveBridges(taskId)
    const netns = await this.#links.attach(taskId, link, create)
    const [address = ''] = networking.cidr.split('/')
    await routeLoopbackAddress(this.#components, { netns, address, resolver: networking.gateway })
    if (networking.bridges !== undefined) await this.#joinBridges(taskId, networking.bridges)
    return netns
  }

  async #joinBridges(taskId: string, bridges: readonly TaskBridge[]): Promise<void> {
    const connections = bridges.map((each) => ({ ...each, network: instanceOf(each.network) }))
    try {
      await defined(this.localNetworks, 'the local networks').attachTask(taskId, connections)
    } catch (cause) {
      await this.#links.detach(taskId)
      if (!isSwarmError(cause) || isDiskError(cause)) throw cause
      // Unlike a rejected task, a failed one is tried again without a leader.
      throw new SwarmError('RUNTIME_FAILED', `task ${taskId}: network setup failed`, { cause })
    }
  }

  async #leaveBridges(taskId: string): Promise<void> {
    if (this.localNetworks?.placed.has(taskId)) await this.localNetworks.detach(taskId)
  }

  /** Brings DNS up to date for running tasks, which an earlier release may have connected. */
  async adoptDns(tasks: readonly Task[], resolver: string): Promise<void> {
    const running = tasks.flatMap(({ id, address, status }) => {
      const netns = this.#links.namespacePath(id)
      const isConnected = status.container !== undefined && existsSync(netns)
      return address !== undefined && isConnected ? [{ netns, address, resolver }] : []
    })
    for (const route of running) await routeLoopbackAddress(this.#components, route)
  }

  /** Connects a standalone container whose namespace already exists. @throws SwarmError */
  async plug(id: string, networking: TaskNetworking, end: VethEnd): Promise<void> {
    const { plane } = this
    if (plane === undefined)
      throw new SwarmError('UNAVAILABLE', 'overlay: no longer running on this node')
    await this.#links.plug(id, await prepareLink(id, networking, plane), end)
  }

  /** Returns whether the task had lost any of its macvlan and ipvlan devices. */
  restoreExtras(taskId: string, extras: NonNullable<TaskLink['extras']>): Promise<boolean> {
    return this.#links.restoreExtras(taskId, extras)
  }

  async detach(taskId: string): Promise<void> {
    await this.#leaveBridges(taskId)
    await this.#links.detach(taskId)
  }

  probe(id: string): Promise<void> {
    return this.#links.probe(id)
  }

  /** Does nothing: shared devices belong to the node, and `HostKernel.leave` removes them. */
  dispose(): Promise<void> {
    return Promise.resolve()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#links[Symbol.asyncDispose]()
  }
}

async function prepareLink(
  id: string,
  networking: TaskNetworking,
  plane: TaskDataPlane,
): Promise<TaskLink> {
  await plane.ensure()
  if (networking.isEncrypted === true && !plane.encrypts) throw cannotEncryptError(id)
  return { ...buildLink(networking, plane), isGuarded: plane.guards(id) }
}

function buildLink(networking: TaskNetworking, plane: TaskDataPlane): TaskLink {
  const { cidr, gateway, bridge, extras, hasIpv6 } = networking
  const [address = ''] = cidr.split('/')
  const mtus = [networking.mtu, plane.mtu].filter((mtu) => mtu !== undefined)
  const { ipv6Prefix } = plane
  return {
    cidr,
    gateway,
    bridge,
    ...(mtus.length === 0 ? {} : { mtu: Math.min(...mtus) }),
    extras,
    ...(ipv6Prefix === undefined || hasIpv6 !== true
      ? {}
      : {
          ipv6: {
            address: toIpv6Address(ipv6Prefix, address),
            gateway: toIpv6Address(ipv6Prefix, gateway),
          },
        }),
  }
}
