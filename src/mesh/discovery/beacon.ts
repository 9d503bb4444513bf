/**
 * Sends and receives discovery datagrams on this machine's local networks.
 *
 * IPv4 uses broadcast and IPv6 the all-nodes group, because every machine receives both without
 * joining a group and switches do not filter them. Each datagram is sent from one specific address,
 * which selects the interface. Discovery therefore works without a default route, and the receiver
 * learns a usable address of the sender.
 */
import { createSocket, type RemoteInfo, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { isIPv4 } from 'node:net'
import { sendDatagram } from '../../base/datagram.ts'
import { errorText } from '../../base/errors.ts'
import { isLinkLocal, externalAddresses } from '../../host/host-addresses.ts'
import type { HostAddress, Interfaces } from '../../host/host-addresses.ts'
import type { Logger } from '../../base/log.ts'
import { DEFAULT_MESH_PORT, isWildcard } from '../addresses.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** UDP port on which all nodes listen, regardless of their mesh port. */
const BEACON_PORT = DEFAULT_MESH_PORT

/** Maximum number of datagrams processed per second. The rest are dropped. */
const DATAGRAMS_PER_SECOND_MAX = 300

const BROADCAST_IPV4 = '255.255.255.255'
const ALL_NODES_IPV6 = 'ff02::1'

/** The source of a datagram. */
export type Sender = Pick<RemoteInfo, 'address' | 'port'>

/** Handles a received datagram. */
type OnDatagram = (bytes: Uint8Array, from: Sender) => void

/**
 * Returns the source addresses for a node that listens on `listenHost`. For each interface these
 * are the first IPv4 address, the first IPv6 address and the IPv6 link-local address, which works
 * even if the machines are configured for different subnets.
 */
export function announceSources(
  listenHost: string,
  interfaces?: Interfaces,
): readonly HostAddress[] {
  const all = externalAddresses(interfaces)
  if (!isWildcard(listenHost)) return all.filter(({ address }) => address === listenHost)
  const kinds = Map.groupBy(all, ({ name, address }) =>
    [name, isIPv4(address), !isIPv4(address) && isLinkLocal(address)].join(' '),
  )
  return [...kinds.values()].flatMap(([first]) => first ?? [])
}

/** Broadcasts on all interfaces and receives the unicast replies. Must be disposed. */
export class BeaconAnnouncer implements Disposable {
  readonly #sockets: { readonly socket: Socket; readonly target: string }[] = []
  readonly #log: Logger

  private constructor(log: Logger) {
    this.#log = log
  }

  /** Opens a socket for each address, skipping any that cannot be bound. */
  static async open(
    log: Logger,
    addresses: readonly HostAddress[],
    onReply: OnDatagram = () => {},
  ): Promise<BeaconAnnouncer> {
    const announcer = new BeaconAnnouncer(log)
    for (const from of addresses) await announcer.#add(from, onReply)
    return announcer
  }

  async send(bytes: Uint8Array): Promise<void> {
    await Promise.all(
      this.#sockets.map(({ socket, target }) => sendTo(socket, bytes, { target, log: this.#log })),
    )
  }

  [Symbol.dispose](): void {
    for (const { socket } of this.#sockets) socket.close()
  }

  async #add({ name, address }: HostAddress, onReply: OnDatagram): Promise<void> {
    const isV4 = isIPv4(address)
    const socket = createSocket({ type: isV4 ? 'udp4' : 'udp6' })
    try {
      socket.bind({ address: isV4 || !isLinkLocal(address) ? address : `${address}%${name}` })
      await once(socket, 'listening')
      if (isV4) socket.setBroadcast(true)
    } catch (error) {
      this.#log.debug({ address, err: error }, 'cannot send beacons from this address')
      socket.close()
      return
    }
    socket.on('error', (error) => this.#log.debug({ address, err: error }, 'beacon'))
    socket.on('message', onReply)
    this.#sockets.push({ socket, target: isV4 ? BROADCAST_IPV4 : `${ALL_NODES_IPV6}%${name}` })
  }
}

/** Receives other nodes' broadcasts. Must be disposed. */
export class BeaconListener implements Disposable {
  readonly #components: ClockAndLog
  readonly #onDatagram: OnDatagram
  readonly #sockets = new Map<'udp4' | 'udp6', Socket>()
  #windowStartMs = 0
  #received = 0

  private constructor(components: ClockAndLog, onDatagram: OnDatagram) {
    this.#components = components
    this.#onDatagram = onDatagram
  }

  /** Listens on IPv4 and IPv6. A family that cannot be bound is logged and skipped. */
  static async open(components: ClockAndLog, onDatagram: OnDatagram): Promise<BeaconListener> {
    const listener = new BeaconListener(components, onDatagram)
    await listener.#listen('udp4')
    await listener.#listen('udp6')
    return listener
  }

  /** Sends a unicast reply. */
  async reply(bytes: Uint8Array, to: Sender): Promise<void> {
    const socket = this.#sockets.get(isIPv4(to.address) ? 'udp4' : 'udp6')
    const { log } = this.#components
    if (socket !== undefined)
      await sendTo(socket, bytes, { target: to.address, port: to.port, log })
  }

  [Symbol.dispose](): void {
    for (const socket of this.#sockets.values()) socket.close()
    this.#sockets.clear()
  }

  async #listen(type: 'udp4' | 'udp6'): Promise<void> {
    const { log } = this.#components
    // `reuseAddr` lets several nodes on one machine receive every broadcast.
    const socket = createSocket({ type, reuseAddr: true, ipv6Only: type === 'udp6' })
    try {
      socket.bind(BEACON_PORT)
      await once(socket, 'listening')
    } catch (error) {
      socket.close()
      const err = errorText(error)
      if (err.includes('EAFNOSUPPORT')) return
      log.warn({ port: BEACON_PORT, err }, 'cannot listen for discovery beacons')
      return
    }
    socket.on('error', (error) => log.debug({ err: error }, 'beacon'))
    socket.on('message', (bytes, from) => {
      if (this.#isWithinRateLimit()) this.#onDatagram(bytes, from)
    })
    this.#sockets.set(type, socket)
  }

  #isWithinRateLimit(): boolean {
    const nowMs = this.#components.clock.monotonicMs()
    if (nowMs - this.#windowStartMs >= 1_000) {
      this.#windowStartMs = nowMs
      this.#received = 0
    }
    this.#received += 1
    return this.#received <= DATAGRAMS_PER_SECOND_MAX
  }
}

/** Ignores send errors, because an interface that is down may be up by the next announcement. */
function sendTo(
  socket: Socket,
  bytes: Uint8Array,
  to: { readonly target: string; readonly port?: number; readonly log: Logger },
): Promise<void> {
  const { target, port = BEACON_PORT, log } = to
  return new Promise((resolve) => {
    sendDatagram(socket, bytes, { address: target, port }, (error) => {
      if (error !== null) log.debug({ target, err: error }, 'failed to send beacon')
      resolve()
    })
  })
}
