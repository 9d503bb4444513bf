/**
 * Connects tasks by netlink to the kernel's data plane, while this node has one; else as
 * `runtime/bridge-task-networks.ts` does. Disconnecting and removing are the same for both: names
 * are.
 */
import type { TaskNetworking, TaskNetworks } from '../../../runtime/executor.ts'
import { cannotEncrypt } from '../../../runtime/cannot-encrypt.ts'
import { SwarmError } from '../../../base/errors.ts'
import type { Native } from '../../../host/addon.ts'
import { ipv6Of } from '../../../store/ipv6.ts'
import { TaskLinks } from '../../../network/plane/task-links.ts'
import type { VethEnd, TaskLink } from '../../../network/plane/task-links.ts'

/** The plane of a membership, as tasks need it. */
export interface TaskPlane {
  /** Resolves when the plane knows all tasks that this node knows. */
  ensure(): Promise<void>
  /** Whether what the task sends on its port is checked. */
  guards(taskId: string): boolean
  /** MTU of the overlay; undefined while it has no devices. */
  readonly mtu: number | undefined
  /** Whether tasks on encrypted networks can run here. */
  readonly encrypts: boolean
  /** Undefined: no network wants IPv6. */
  readonly ipv6Prefix: string | undefined
}

/** What it is built from. */
interface PlaneTaskNetworksComponents {
  readonly native: Native
  /** For a node without a plane. */
  readonly simple: Pick<TaskNetworks, 'attach'>
}

/** Tasks' networks on a host with the netlink addon. Close it, or use `await using`. */
export class PlaneTaskNetworks implements TaskNetworks, AsyncDisposable {
  readonly #simple: Pick<TaskNetworks, 'attach'>
  readonly #links: TaskLinks
  /** Set by the attachment of a membership whose node uses the kernel. */
  plane: TaskPlane | undefined

  private constructor(components: PlaneTaskNetworksComponents, links: TaskLinks) {
    this.#simple = components.simple
    this.#links = links
  }

  /** @throws NetlinkError */
  static async open(components: PlaneTaskNetworksComponents): Promise<PlaneTaskNetworks> {
    return new PlaneTaskNetworks(components, await TaskLinks.open(components.native))
  }

  async attach(taskId: string, networking: TaskNetworking): Promise<string> {
    const { plane } = this
    if (plane === undefined) return this.#simple.attach(taskId, networking)
    return this.#links.attach(taskId, await readyLink(taskId, networking, plane))
  }

  /** Connects a container of this node alone, which has a namespace. @throws SwarmError */
  async plug(id: string, networking: TaskNetworking, end: VethEnd): Promise<void> {
    const { plane } = this
    if (plane === undefined)
      throw new SwarmError('UNAVAILABLE', 'overlay: has stopped on this node')
    await this.#links.plug(id, await readyLink(id, networking, plane), end)
  }

  detach(taskId: string): Promise<void> {
    return this.#links.detach(taskId)
  }

  probe(id: string): Promise<void> {
    return this.#links.probe(id)
  }

  /** What tasks share is the node's: `HostKernel.leave` removes it. */
  dispose(): Promise<void> {
    return Promise.resolve()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#links[Symbol.asyncDispose]()
  }
}

async function readyLink(
  id: string,
  networking: TaskNetworking,
  plane: TaskPlane,
): Promise<TaskLink> {
  await plane.ensure()
  if (networking.isEncrypted === true && !plane.encrypts) throw cannotEncrypt(id)
  return { ...linkOf(networking, plane), isGuarded: plane.guards(id) }
}

function linkOf(networking: TaskNetworking, plane: TaskPlane): TaskLink {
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
      : { ipv6: { address: ipv6Of(ipv6Prefix, address), gateway: ipv6Of(ipv6Prefix, gateway) } }),
  }
}
