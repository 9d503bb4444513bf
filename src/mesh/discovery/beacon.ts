/**
 * Datagrams to whatever machines are on this machine's links, and from them.
 *
 * Broadcast in IPv4 and all nodes' group in IPv6: every machine is in both without having joined,
 * and no switch keeps them back. Each leaves from one address of the machine, which chooses the
 * link: so it works without a default route, too, and who hears it knows where the sender is.
 */
import { createSocket } from 'node:dgram'
import type { RemoteInfo, Socket } from 'node:dgram'
import { once } from 'node:events'
import { isIPv4 } from 'node:net'
import { sendDatagram } from '../../base/datagram.ts'
import type { Clock } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import { isLinkLocal, externalAddresses } from '../../host/host-addresses.ts'
import type { HostAddress, Interfaces } from '../../host/host-addresses.ts'
import type { Logger } from '../../base/log.ts'
import { DEFAULT_MESH_PORT, isWildcard } from '../addresses.ts'

/** UDP port on which all nodes listen, whatever the port of their mesh. */
const BEACON_PORT = DEFAULT_MESH_PORT

/** Datagrams of a second that are looked at; all others of that second are dropped. */
const DATAGRAMS_PER_SECOND_MAX = 300

const EVERYBODY_IPV4 = '255.255.255.255'
const EVERYBODY_IPV6 = 'ff02::1'

/** Where a datagram came from. */
export type Sender = Pick<RemoteInfo, 'address' | 'port'>

/** Takes what was heard. */
type OnDatagram = (bytes: Uint8Array, from: Sender) => void

interface Components {
  readonly clock: Clock
  readonly log: Logger
}

/**
 * The addresses from which a node that listens on `listenHost` speaks: for each link the first one
 * of either family, and that of IPv6 which works whatever networks the machines think they are in.
 */
export function speakingAddresses(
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

/** Speaks to all links, and hears answers to itself. Dispose it. */
export class BeaconVoice implements Disposable {
  readonly #sockets: { readonly socket: Socket; readonly target: string }[] = []
  readonly #log: Logger

  private constructor(log: Logger) {
    this.#log = log
  }

  /** A link that cannot be spoken to is left out. */
  static async open(
    log: Logger,
    addresses: readonly HostAddress[],
    onAnswer: OnDatagram = () => {},
  ): Promise<BeaconVoice> {
    const voice = new BeaconVoice(log)
    for (const from of addresses) await voice.#add(from, onAnswer)
    return voice
  }

  async send(bytes: Uint8Array): Promise<void> {
    await Promise.all(
      this.#sockets.map(({ socket, target }) => sendTo(socket, bytes, { target, log: this.#log })),
    )
  }

  [Symbol.dispose](): void {
    for (const { socket } of this.#sockets) socket.close()
  }

  async #add({ name, address }: HostAddress, onAnswer: OnDatagram): Promise<void> {
    const isOld = isIPv4(address)
    const socket = createSocket({ type: isOld ? 'udp4' : 'udp6' })
    try {
      socket.bind({ address: isOld || !isLinkLocal(address) ? address : `${address}%${name}` })
      await once(socket, 'listening')
      if (isOld) socket.setBroadcast(true)
    } catch (error) {
      this.#log.debug({ address, err: errorText(error) }, 'cannot speak from this address')
      socket.close()
      return
    }
    socket.on('error', (error) => this.#log.debug({ address, err: errorText(error) }, 'beacon'))
    socket.on('message', onAnswer)
    this.#sockets.push({ socket, target: isOld ? EVERYBODY_IPV4 : `${EVERYBODY_IPV6}%${name}` })
  }
}

/** Hears what others say to everybody. Dispose it. */
export class BeaconEar implements Disposable {
  readonly #components: Components
  readonly #onDatagram: OnDatagram
  readonly #sockets = new Map<'udp4' | 'udp6', Socket>()
  #sinceMs = 0
  #heard = 0

  private constructor(components: Components, onDatagram: OnDatagram) {
    this.#components = components
    this.#onDatagram = onDatagram
  }

  /** What cannot be listened on is left out, and the log says so. */
  static async open(components: Components, onDatagram: OnDatagram): Promise<BeaconEar> {
    const ear = new BeaconEar(components, onDatagram)
    await ear.#listen('udp4')
    await ear.#listen('udp6')
    return ear
  }

  /** Answers one machine alone. */
  async answer(bytes: Uint8Array, to: Sender): Promise<void> {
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
    // Several nodes of one machine hear everything.
    const socket = createSocket({ type, reuseAddr: true, ipv6Only: type === 'udp6' })
    try {
      socket.bind(BEACON_PORT)
      await once(socket, 'listening')
    } catch (error) {
      socket.close()
      const err = errorText(error)
      if (err.includes('EAFNOSUPPORT')) return
      log.warn({ port: BEACON_PORT, err }, 'cannot hear nodes that look for this one on its link')
      return
    }
    socket.on('error', (error) => log.debug({ err: errorText(error) }, 'beacon'))
    socket.on('message', (bytes, from) => {
      if (this.#mayHear()) this.#onDatagram(bytes, from)
    })
    this.#sockets.set(type, socket)
  }

  #mayHear(): boolean {
    const nowMs = this.#components.clock.monotonicMs()
    if (nowMs - this.#sinceMs >= 1_000) {
      this.#sinceMs = nowMs
      this.#heard = 0
    }
    this.#heard += 1
    return this.#heard <= DATAGRAMS_PER_SECOND_MAX
  }
}

/** A link that is down is no fault: the next call may reach it. */
function sendTo(
  socket: Socket,
  bytes: Uint8Array,
  to: { readonly target: string; readonly port?: number; readonly log: Logger },
): Promise<void> {
  const { target, port = BEACON_PORT, log } = to
  return new Promise((resolve) => {
    sendDatagram(socket, bytes, { address: target, port }, (error) => {
      if (error !== null) log.debug({ target, err: errorText(error) }, 'beacon was not sent')
      resolve()
    })
  })
}
