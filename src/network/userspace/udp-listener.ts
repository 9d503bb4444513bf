/**
 * The sockets of one published UDP port. A reply must come from the address that the client called,
 * but Node does not report that address for a wildcard socket. A host with several addresses
 * therefore gets one more socket for each of them.
 *
 * The port is first bound exclusively, which proves that no other program has it. An address that
 * appears later gets its socket when the balancer learns of it, or else after a datagram has
 * arrived on the wildcard socket.
 */
import { createSocket, type RemoteInfo, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { networkInterfaces } from 'node:os'
import type { Clock } from '../../base/clock.ts'
import { sendDatagram } from '../../base/datagram.ts'
import { ignoreErrno } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { globalAddresses, namedBridgeAddresses } from '../../host/host-addresses.ts'
import { ANY_ADDRESS, addressFamily, type VirtualServer } from '../interfaces.ts'
import { describeBindError, type FrontendContext } from './frontend.ts'

/** Reading the host's addresses is too slow to do for every datagram. */
const ADDRESS_CACHE_MS = 5_000

/** Returns a reader of the host's addresses. Its result is the same array while it is cached. */
export function cachedHostAddresses(clock: Clock): () => readonly string[] {
  let addresses: readonly string[] = []
  let expiresMs = -Infinity
  return () => {
    // Node cannot share a port between sockets on macOS.
    if (process.platform === 'linux' && clock.monotonicMs() >= expiresMs) {
      const all = networkInterfaces()
      addresses = [...globalAddresses(all), ...namedBridgeAddresses(all)].map(
        ({ address }) => address,
      )
      expiresMs = clock.monotonicMs() + ADDRESS_CACHE_MS
    }
    return addresses
  }
}

/** A client, and the address of the socket that it reached. */
export interface UdpPeer {
  readonly client: RemoteInfo
  readonly localAddress: string
}

type DatagramHandler = (datagram: Buffer, peer: UdpPeer) => void

export class UdpListener {
  readonly #server: VirtualServer
  readonly #context: FrontendContext
  readonly #onDatagram: DatagramHandler
  /** Sockets by local address. */
  readonly #sockets = new Map<string, Socket>()
  readonly #queue = new SerialQueue()
  #hostAddresses: readonly string[] = []
  #isShared = false
  #isClosed = false

  constructor(server: VirtualServer, context: FrontendContext, onDatagram: DatagramHandler) {
    this.#server = server
    this.#context = context
    this.#onDatagram = onDatagram
  }

  /** Binds the missing sockets. Resolves to an error message, or undefined on success. */
  listen(): Promise<string | undefined> {
    return this.#queue.run(async () => {
      const { address } = this.#server
      try {
        if (!this.#sockets.has(address)) this.#isShared = false
        await this.#bind(address)
        if (isWildcard(address)) await this.#bindHostAddresses()
        return undefined
      } catch (error) {
        return await describeBindError(this.#context, this.#server, error)
      }
    })
  }

  /** Updates the sockets of an open wildcard port if the host's addresses have been read again. */
  followHostAddresses(): void {
    const { address } = this.#server
    if (!isWildcard(address) || !this.#sockets.has(address)) return
    if (this.#hostAddresses !== this.#context.hostAddresses()) void this.#refresh()
  }

  send(datagram: Uint8Array, { client, localAddress }: UdpPeer): void {
    const socket = this.#sockets.get(localAddress)
    // A client that is unreachable is not an error, and other failures surface on the socket.
    if (socket !== undefined) sendDatagram(socket, datagram, client, () => {})
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all([...this.#sockets.keys()].map((address) => this.#unbind(address)))
    await this.#queue.settled()
  }

  async #bindHostAddresses(): Promise<void> {
    const wildcard = this.#server.address
    this.#hostAddresses = this.#context.hostAddresses()
    const own = this.#hostAddresses.filter(
      (item) => addressFamily(item) === addressFamily(wildcard),
    )
    if (!this.#isShared) {
      if (own.length < 2) return
      this.#isShared = true
      await Promise.all([this.#unbind(wildcard), this.#bind(wildcard)])
    }
    for (const address of this.#sockets.keys()) {
      if (address !== wildcard && !own.includes(address)) await this.#unbind(address)
    }
    for (const address of own) {
      // The address has just been removed, or IPv6 is still checking it for duplicates.
      await this.#bind(address).catch(ignoreErrno('EADDRNOTAVAIL'))
    }
  }

  async #bind(address: string): Promise<void> {
    if (this.#isClosed || this.#sockets.has(address)) return
    const { port } = this.#server
    const ipv6Only = addressFamily(address) === 'ipv6'
    const type = ipv6Only ? 'udp6' : 'udp4'
    const socket = createSocket({ type, ipv6Only, reusePort: this.#isShared })
    try {
      await once(socket.bind({ address, port }), 'listening')
    } catch (error) {
      socket.close()
      throw error
    }
    await this.#serve(address, socket)
  }

  async #serve(address: string, socket: Socket): Promise<void> {
    const { port } = this.#server
    socket.on('error', (err) => this.#context.log.warn({ err, port }, 'udp socket failed'))
    socket.on('message', (datagram, client) => {
      this.#onDatagram(datagram, { client, localAddress: address })
      if (isWildcard(address)) this.followHostAddresses()
    })
    this.#sockets.set(address, socket)
    if (this.#isClosed) await this.#unbind(address)
  }

  async #refresh(): Promise<void> {
    const fault = await this.listen()
    if (fault !== undefined) this.#context.log.warn({ fault }, 'cannot listen on a new address')
  }

  async #unbind(address: string): Promise<void> {
    const socket = this.#sockets.get(address)
    this.#sockets.delete(address)
    if (socket !== undefined) await once(socket.close(), 'close')
  }
}

function isWildcard(address: string): boolean {
  return address === ANY_ADDRESS.ipv4 || address === ANY_ADDRESS.ipv6
}
