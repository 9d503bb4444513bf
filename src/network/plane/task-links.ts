/**
 * Connects tasks to the data plane using only netlink. Each task gets a namespace, a veth pair to
 * the bridge and one address.
 *
 * The address is a /32 and the gateway is its only neighbour, so all of a task's packets pass
 * through this node's IP layer, which enforces network isolation and handles virtual addresses
 * (`bridge-ports.ts`). A macvlan or ipvlan network adds a device with its own address.
 *
 * The veth pair is deleted explicitly before the namespace, because that takes effect immediately,
 * whereas the kernel destroys namespaces asynchronously. A failed attempt to connect a task cleans
 * up after itself.
 */
import { closeSync, existsSync, openSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { preconditionError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { createNamespace, removeNamespace } from '../namespaces.ts'
import { decodeLink } from '../netlink/rtnetlink/link-reply.ts'
import { dumpLinks, newLink, setBridgePort, setLink } from '../netlink/rtnetlink/link.ts'
import type { LinkKind } from '../netlink/rtnetlink/link.ts'
import type { Native } from '../../host/addon.ts'
import { setBridgeEntry } from '../netlink/rtnetlink/neighbour.ts'
import { setAddress, setRoute } from '../netlink/rtnetlink/route.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { portFlags } from './bridge-ports.ts'
import { deleteDevice, findLink, disableLinkLocal } from './devices.ts'
import {
  NAMESPACE_DIRECTORY,
  taskMac,
  namespaceName,
  probeBridgeName,
  vethName,
  type NamespaceMaker,
} from '../../host/kernel-names.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'

const DEFAULT_VETH_END: VethEnd = { device: 'eth0', ranges: ['0.0.0.0/0'] }

/** An additional device with its own address, on top of a host device. */
interface ExtraLink {
  readonly kind: 'macvlan' | 'ipvlan'
  /** Name of the host device, which must exist. */
  readonly parent: string
  /**
   * Macvlan: `bridge` (default), `private`, `vepa`, `passthru`; ipvlan: `l2` (default), `l3`,
   * `l3s`.
   */
  readonly mode?: string
  /** Defaults to the parent's MTU. */
  readonly mtu?: number | undefined
  /** For example `192.168.7.20/24`. */
  readonly cidr: string
}

/** Describes how to connect a task. */
export interface TaskLink {
  /**
   * The task's address with its node subnet's prefix length. The MAC address is derived from it.
   */
  readonly cidr: string
  readonly gateway: string
  /** Name of the bridge, which must exist. */
  readonly bridge: string
  readonly mtu?: number | undefined
  /** Whether the port guard covers the task's port. Defaults to false, which isolates the port. */
  readonly isGuarded?: boolean
  /** IPv6 addresses, without prefix lengths. */
  readonly ipv6?: { readonly address: string; readonly gateway: string }
  /** Additional devices, named eth1, eth2 and so on. */
  readonly extras?: readonly ExtraLink[] | undefined
}

/** The container's end of a veth pair. */
export interface VethEnd {
  /** For example `eth0`. */
  readonly device: string
  /** The IPv4 ranges that are routed through the device. */
  readonly ranges: readonly string[]
}

interface TaskLinksOptions {
  /** Path of the host's network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
  /** Directory for the namespace files. Defaults to `/run/netns`. */
  readonly directory?: string
}

/** Connects and disconnects tasks. Dispose of it explicitly or with `await using`. */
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

  /** Returns the path of a task's namespace, whether or not it exists. */
  namespacePath(taskId: string): string {
    return join(this.#directory, namespaceName(taskId))
  }

  /**
   * Connects a task and returns the path of its namespace. Leftovers from an earlier attempt are
   * removed first.
   * @throws RUNTIME_FAILED
   */
  async attach(taskId: string, link: TaskLink, create?: NamespaceMaker): Promise<string> {
    const path = this.namespacePath(taskId)
    try {
      await this.detach(taskId)
      await (create?.(path) ?? createNamespace(this.#native, path))
      await this.#connect(taskId, link, DEFAULT_VETH_END)
      await this.#configure(taskId, link, DEFAULT_VETH_END)
      return path
    } catch (cause) {
      await this.detach(taskId)
      const message = `task ${taskId}: network setup failed`
      throw new SwarmError('RUNTIME_FAILED', message, { cause })
    }
  }

  /**
   * Connects a container whose namespace already exists. An existing veth pair is kept, and any
   * missing configuration is added.
   * @throws NetlinkError, FAILED_PRECONDITION
   */
  async plug(id: string, link: TaskLink, end: VethEnd): Promise<void> {
    const isNew = (await findLink(this.#socket, vethName(id))) === undefined
    try {
      if (isNew) await this.#connect(id, link, end)
      await this.#configure(id, link, end)
    } catch (error) {
      if (isNew) await deleteDevice(this.#socket, vethName(id))
      throw error
    }
  }

  /**
   * Creates the additional devices that a connected task has lost, and returns whether it had.
   * @throws NetlinkError; FAILED_PRECONDITION if a parent is missing
   */
  async restoreExtras(taskId: string, extras: readonly ExtraLink[]): Promise<boolean> {
    const netns = this.namespacePath(taskId)
    if (!existsSync(netns)) return false
    await using inside = await NetlinkSocket.open(this.#native, { protocol: 'route', netns })
    const links = (await inside.dump(dumpLinks())).map(decodeLink)
    // A privileged task may have renamed its devices.
    const present = links.filter(({ kind }) => extras.some((extra) => extra.kind === kind))
    if (present.length >= extras.length) return false
    await using namespace = await open(netns)
    for (const [position, extra] of extras.entries()) {
      const name = `eth${position + 1}`
      if (links.some((link) => link.name === name)) continue
      await this.#createExtra(name, extra, namespace.fd)
      try {
        await configureExtra(inside, name, extra)
      } catch (error) {
        await deleteDevice(inside, name)
        throw error
      }
    }
    return true
  }

  /** Disconnects a task. Does nothing when it is not connected. @throws NetlinkError */
  async detach(taskId: string): Promise<void> {
    await deleteDevice(this.#socket, vethName(taskId))
    await this.#deleteExtras(this.namespacePath(taskId))
    await removeNamespace(this.#native, this.namespacePath(taskId))
  }

  /** A container that has joined the namespace would otherwise keep the task's addresses in use. */
  async #deleteExtras(netns: string): Promise<void> {
    if (!existsSync(netns)) return
    try {
      await using inside = await NetlinkSocket.open(this.#native, { protocol: 'route', netns })
      for (let index = 1; (await findLink(inside, `eth${index}`)) !== undefined; index += 1) {
        await deleteDevice(inside, `eth${index}`)
      }
    } catch (error) {
      // The namespace is already gone, or a crash has left only its mount point.
      if (!isNetlinkError(error, 'ENOENT') && !isNetlinkError(error, 'EINVAL')) throw error
    }
  }

  /**
   * Checks whether this host can connect tasks by creating and removing a bridge and a task named
   * after `id`. A bridge left by an earlier probe is removed first. @throws RUNTIME_FAILED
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

  async #connect(taskId: string, link: TaskLink, { device }: VethEnd): Promise<void> {
    const bridge = await findLink(this.#socket, link.bridge)
    if (bridge === undefined) {
      throw preconditionError(`device "${link.bridge}" does not exist`)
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
        await this.#createExtra(`eth${index + 1}`, extra, netnsFd)
      }
    } finally {
      closeSync(netnsFd)
    }
  }

  async #configure(taskId: string, link: TaskLink, end: VethEnd): Promise<void> {
    const netns = this.namespacePath(taskId)
    await using inside = await NetlinkSocket.open(this.#native, { protocol: 'route', netns })
    await configureNamespace(inside, link, end)
  }

  /**
   * Configures the port before bringing it up, so that no packet passes unchecked and the bridge
   * learns no addresses from it.
   */
  async #setUpPort(name: string, { cidr, isGuarded = false }: TaskLink): Promise<void> {
    const port = await findLink(this.#socket, name)
    if (port === undefined) throw preconditionError(`device "${name}" no longer exists`)
    await requestAll(this.#socket, [
      setBridgePort(port.index, { ...portFlags(isGuarded), learning: false }),
      setBridgeEntry(port.index, taskMac(cidr)),
    ])
    await disableLinkLocal(this.#socket, name)
    await this.#socket.request(setLink(port.index, { up: true }))
  }

  async #createExtra(name: string, extra: ExtraLink, netnsFd: number): Promise<void> {
    const parent = await findLink(this.#socket, extra.parent)
    if (parent === undefined) {
      const message = `device "${extra.parent}" does not exist; check the network's parent option`
      throw preconditionError(message)
    }
    const kind = extraKind(extra, parent.index)
    // A macvlan's MAC address is derived from its IP address. An ipvlan shares its parent's.
    const mac = kind.kind === 'macvlan' ? { macAddress: taskMac(extra.cidr) } : {}
    const { mtu } = extra
    await this.#socket.request(newLink({ name, netnsFd, up: false, ...mac, mtu }, kind))
  }
}

/** Configures the devices, addresses and routes inside the namespace. */
async function configureNamespace(
  inside: NetlinkSocket,
  link: TaskLink,
  { device, ranges }: VethEnd,
): Promise<void> {
  await disableLinkLocal(inside, device)
  const { index } = await requireLink(inside, device)
  const [address = ''] = link.cidr.split('/')
  await requestAll(inside, [
    setLink('lo', { up: true }),
    setLink(device, { up: true, mtu: link.mtu }),
    setAddress({ link: index, prefix: `${address}/32` }),
    ...ranges.map((destination) =>
      setRoute({ destination, gateway: link.gateway, link: index, onlink: true }),
    ),
  ])
  if (link.ipv6 !== undefined) {
    await inside.request(setAddress({ link: index, prefix: `${link.ipv6.address}/128` }))
    await inside.request(setRoute({ destination: `${link.ipv6.gateway}/128`, link: index }))
    await inside.request(setRoute({ destination: '::/0', gateway: link.ipv6.gateway, link: index }))
  }
  for (const [position, extra] of (link.extras ?? []).entries())
    await configureExtra(inside, `eth${position + 1}`, extra)
}

async function configureExtra(
  inside: NetlinkSocket,
  name: string,
  extra: ExtraLink,
): Promise<void> {
  await inside.request(setLink(name, { up: true }))
  const { index } = await requireLink(inside, name)
  await inside.request(setAddress({ link: index, prefix: extra.cidr }))
}

/** Sends the requests in one exchange. @throws NetlinkError for the first one that fails */
async function requestAll(socket: NetlinkSocket, requests: NetlinkRequest[]): Promise<void> {
  const [failure] = await socket.batch(requests)
  if (failure !== undefined) throw failure.error
}

async function requireLink(
  socket: NetlinkSocket,
  name: string,
): Promise<{ readonly index: number }> {
  const link = await findLink(socket, name)
  if (link !== undefined) return link
  throw preconditionError(`device "${name}" no longer exists`)
}

const MACVLAN_MODES = ['private', 'vepa', 'bridge', 'passthru'] as const
const IPVLAN_MODES = ['l2', 'l3', 'l3s'] as const

function extraKind(extra: ExtraLink, parent: number): LinkKind {
  const { kind, mode } = extra
  if (kind === 'macvlan') {
    return { kind, parent, mode: parseMode(MACVLAN_MODES, mode ?? 'bridge', kind) }
  }
  return { kind, parent, mode: parseMode(IPVLAN_MODES, mode ?? 'l2', kind) }
}

function parseMode<T extends string>(modes: readonly T[], mode: string, kind: string): T {
  const found = modes.find((candidate) => candidate === mode)
  if (found !== undefined) return found
  throw invalidArgument(`${kind} mode "${mode}" is not one of ${modes.join(', ')}`)
}
