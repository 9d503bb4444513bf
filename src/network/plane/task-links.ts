/**
 * Tasks' places on the plane: a namespace, a cable to the bridge, one address. By netlink alone.
 *
 * The address is a /32 and its gateway the only neighbour, so every packet of a task passes this
 * node's IP layer, where networks and virtual addresses are decided (`bridge-ports.ts`).
 * Macvlan and ipvlan networks add a device with an address of its own.
 *
 * The cable is deleted before the namespace: it vanishes at once, the kernel destroys a namespace
 * at leisure. What an attempt that failed has made is removed.
 */
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { makeNamespace, removeNamespace } from '../namespaces.ts'
import { newLink, setBridgePort, setLink } from '../netlink/rtnetlink/link.ts'
import type { LinkKind } from '../netlink/rtnetlink/link.ts'
import type { Native } from '../../host/addon.ts'
import { setBridgeEntry } from '../netlink/rtnetlink/neighbour.ts'
import { setAddress, setRoute } from '../netlink/rtnetlink/route.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { portFlags } from './bridge-ports.ts'
import { deleteDevice, findLink, withoutLinkLocal } from './devices.ts'
import {
  NAMESPACE_DIRECTORY,
  taskMac,
  namespaceName,
  probeBridgeName,
  vethName,
} from '../../host/kernel-names.ts'

const ONLY_CABLE: CableEnd = { device: 'eth0', ranges: ['0.0.0.0/0'] }

/** A device with an address of its own, on a device of the host's. */
interface ExtraLink {
  readonly kind: 'macvlan' | 'ipvlan'
  /** Name of the host's device. It must be there. */
  readonly parent: string
  /**
   * Macvlan: `bridge` (default), `private`, `vepa`, `passthru`; ipvlan: `l2` (default), `l3`,
   * `l3s`.
   */
  readonly mode?: string
  /** Default: the parent's. */
  readonly mtu?: number | undefined
  /** `192.168.7.20/24` */
  readonly cidr: string
}

/** Where a task is to be. */
export interface TaskLink {
  /** Address with the prefix of its node's subnet: the MAC derives from it. */
  readonly cidr: string
  readonly gateway: string
  /** Name of the bridge; it must be there. */
  readonly bridge: string
  readonly mtu?: number | undefined
  /** Whether the guard watches its port; default: no, so the port is isolated. */
  readonly isGuarded?: boolean
  /** Addresses, without prefixes. */
  readonly ipv6?: { readonly address: string; readonly gateway: string }
  /** Become eth1, eth2, … */
  readonly extras?: readonly ExtraLink[] | undefined
}

/** The inner end of a cable. */
export interface CableEnd {
  /** `eth0` */
  readonly device: string
  /** IPv4 ranges that are reached by it. */
  readonly ranges: readonly string[]
}

/** Where links are made. */
interface TaskLinksOptions {
  /** Path of the host's network namespace; without one this process's. */
  readonly netns?: string | undefined
  /** Where files of namespaces are made; default `/run/netns`. */
  readonly directory?: string
}

/** Connects and disconnects tasks. Close it, or use `await using`. */
export class TaskLinks implements AsyncDisposable {
  readonly #native: Native
  readonly #socket: NetlinkSocket
  readonly #directory: string

  private constructor(native: Native, socket: NetlinkSocket, directory: string) {
    this.#native = native
    this.#socket = socket
    this.#directory = directory
  }

  /** @throws NetlinkError */
  static async open(native: Native, options: TaskLinksOptions = {}): Promise<TaskLinks> {
    const { netns } = options
    const socket = await NetlinkSocket.open(native, { protocol: 'route', netns })
    return new TaskLinks(native, socket, options.directory ?? NAMESPACE_DIRECTORY)
  }

  /** Path of a task's namespace, whether it is there or not. */
  namespacePath(taskId: string): string {
    return join(this.#directory, namespaceName(taskId))
  }

  /**
   * Connects a task; the path of its namespace. What an earlier attempt left is removed first.
   * @throws RUNTIME_FAILED
   */
  async attach(taskId: string, link: TaskLink): Promise<string> {
    const path = this.namespacePath(taskId)
    try {
      await this.detach(taskId)
      await makeNamespace(this.#native, path)
      await this.#connect(taskId, link, ONLY_CABLE)
      await this.#configure(taskId, link, ONLY_CABLE)
      return path
    } catch (cause) {
      await this.detach(taskId)
      const message = `network of task ${taskId}: cannot make it`
      throw new SwarmError('RUNTIME_FAILED', message, { cause })
    }
  }

  /**
   * Connects a container that has its namespace already; a cable that is there gets what it lacks.
   * @throws NetlinkError, FAILED_PRECONDITION
   */
  async plug(id: string, link: TaskLink, end: CableEnd): Promise<void> {
    const isNew = (await findLink(this.#socket, vethName(id))) === undefined
    try {
      if (isNew) await this.#connect(id, link, end)
      await this.#configure(id, link, end)
    } catch (error) {
      if (isNew) await deleteDevice(this.#socket, vethName(id))
      throw error
    }
  }

  /** Disconnects a task. Does nothing when it is not connected. @throws NetlinkError */
  async detach(taskId: string): Promise<void> {
    await deleteDevice(this.#socket, vethName(taskId))
    await removeNamespace(this.#native, this.namespacePath(taskId))
  }

  /**
   * Makes a bridge and a task on it under names of `id`, and removes them: whether this host can
   * connect tasks at all. A bridge that an earlier probe left goes first. @throws RUNTIME_FAILED
   */
  async probe(id: string): Promise<void> {
    const bridge = probeBridgeName(id)
    await deleteDevice(this.#socket, bridge)
    try {
      await this.#socket.request(newLink({ name: bridge }, { kind: 'bridge' }))
      await this.attach(id, { cidr: '192.0.2.2/24', gateway: '192.0.2.1', bridge })
    } finally {
      await this.detach(id)
      await deleteDevice(this.#socket, bridge)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#socket[Symbol.asyncDispose]()
  }

  async #connect(taskId: string, link: TaskLink, { device }: CableEnd): Promise<void> {
    const bridge = await findLink(this.#socket, link.bridge)
    if (bridge === undefined) {
      throw new SwarmError('FAILED_PRECONDITION', `device "${link.bridge}": does not exist`)
    }
    const netnsFd = openSync(this.namespacePath(taskId), 'r')
    try {
      const { mtu } = link
      const macAddress = taskMac(link.cidr)
      const peer = { name: device, macAddress, netnsFd, mtu }
      const name = vethName(taskId)
      await this.#socket.request(
        newLink({ name, master: bridge.index, up: false, mtu }, { kind: 'veth', peer }),
      )
      await this.#setUpPort(name, link)
      for (const [index, extra] of (link.extras ?? []).entries()) {
        await this.#makeExtra(`eth${index + 1}`, extra, netnsFd)
      }
    } finally {
      closeSync(netnsFd)
    }
  }

  async #configure(taskId: string, link: TaskLink, end: CableEnd): Promise<void> {
    const netns = this.namespacePath(taskId)
    await using inside = await NetlinkSocket.open(this.#native, { protocol: 'route', netns })
    await configure(inside, link, end)
  }

  /** Before it is up: no packet passes unchecked, and nothing is learned from what comes. */
  async #setUpPort(name: string, { cidr, isGuarded = false }: TaskLink): Promise<void> {
    const port = await findLink(this.#socket, name)
    if (port === undefined) throw new SwarmError('FAILED_PRECONDITION', `device "${name}": is gone`)
    await this.#socket.request(
      setBridgePort(port.index, { ...portFlags(isGuarded), learning: false }),
    )
    await this.#socket.request(setBridgeEntry(port.index, taskMac(cidr)))
    await withoutLinkLocal(this.#socket, name)
    await this.#socket.request(setLink(port.index, { up: true }))
  }

  async #makeExtra(name: string, extra: ExtraLink, netnsFd: number): Promise<void> {
    const parent = await findLink(this.#socket, extra.parent)
    if (parent === undefined) {
      const what = `device "${extra.parent}": does not exist; the network's option parent names it`
      throw new SwarmError('FAILED_PRECONDITION', what)
    }
    const kind = extraKind(extra, parent.index)
    // The same for the same address; an ipvlan has its parent's.
    const mac = kind.kind === 'macvlan' ? { macAddress: taskMac(extra.cidr) } : {}
    const { mtu } = extra
    await this.#socket.request(newLink({ name, netnsFd, up: false, ...mac, mtu }, kind))
  }
}

/** Sets up what is inside the namespace. */
async function configure(
  inside: NetlinkSocket,
  link: TaskLink,
  { device, ranges }: CableEnd,
): Promise<void> {
  await inside.request(setLink('lo', { up: true }))
  await withoutLinkLocal(inside, device)
  await inside.request(setLink(device, { up: true, mtu: link.mtu }))
  const { index } = await mustFind(inside, device)
  const [address = ''] = link.cidr.split('/')
  await inside.request(setAddress({ link: index, prefix: `${address}/32` }))
  for (const destination of ranges) {
    await inside.request(
      setRoute({ destination, gateway: link.gateway, link: index, onlink: true }),
    )
  }
  if (link.ipv6 !== undefined) {
    await inside.request(setAddress({ link: index, prefix: `${link.ipv6.address}/128` }))
    await inside.request(setRoute({ destination: `${link.ipv6.gateway}/128`, link: index }))
    await inside.request(setRoute({ destination: '::/0', gateway: link.ipv6.gateway, link: index }))
  }
  for (const [place, extra] of (link.extras ?? []).entries()) {
    const name = `eth${place + 1}`
    await inside.request(setLink(name, { up: true }))
    const { index: extraIndex } = await mustFind(inside, name)
    await inside.request(setAddress({ link: extraIndex, prefix: extra.cidr }))
  }
}

async function mustFind(socket: NetlinkSocket, name: string): Promise<{ readonly index: number }> {
  const link = await findLink(socket, name)
  if (link !== undefined) return link
  throw new SwarmError('FAILED_PRECONDITION', `device "${name}": is gone`)
}

const MACVLAN = ['private', 'vepa', 'bridge', 'passthru'] as const
const IPVLAN = ['l2', 'l3', 'l3s'] as const

function extraKind(extra: ExtraLink, parent: number): LinkKind {
  const { kind, mode } = extra
  if (kind === 'macvlan') {
    return { kind, parent, mode: oneOf(MACVLAN, mode ?? 'bridge', kind) }
  }
  return { kind, parent, mode: oneOf(IPVLAN, mode ?? 'l2', kind) }
}

function oneOf<T extends string>(modes: readonly T[], mode: string, kind: string): T {
  const found = modes.find((one) => one === mode)
  if (found !== undefined) return found
  throw new SwarmError(
    'INVALID_ARGUMENT',
    `${kind} mode "${mode}": must be one of ${modes.join(', ')}`,
  )
}
