/**
 * A network of TCP connections with latency and unlimited bandwidth. A partition holds packets back
 * until it heals, as retransmission would. A machine without power is silent, and once it runs
 * again it resets the connections of its previous run.
 */
import { multiaddr, type Multiaddr } from '@multiformats/multiaddr'
import type { Random } from '../../../base/random.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { Simulation } from './simulation.ts'
import type { Packet, Wire, WireReader } from './wire.ts'

/** The source port of every outbound connection. */
const CLIENT_PORT = 49_152

/** A process and the IPv4 address of its machine. */
export interface Endpoint {
  readonly ip: string
  readonly process: SimulatedProcess
}

interface Listener extends Endpoint {
  onConnection(socket: SimulatedSocket): void
}

/** Whether packets from one IP address to another are blocked. */
type Partition = (from: string, to: string) => boolean

export class SimulatedNetwork {
  readonly simulation: Simulation
  readonly #random: Random
  readonly #latencyMs: number
  /** By multiaddr. */
  readonly #listeners = new Map<string, Listener>()
  /** The process that last listened on each IP address. */
  readonly #processes = new Map<string, SimulatedProcess>()
  #partition: Partition | undefined
  readonly #heldBack: (() => void)[] = []

  /** Each connection gets a one-way latency between `latencyMs` and twice that. */
  constructor(simulation: Simulation, random: Random, latencyMs: number) {
    this.simulation = simulation
    this.#random = random
    this.#latencyMs = latencyMs
  }

  /** Returns a function that stops listening. */
  listen(address: string, listener: Listener): () => void {
    this.#listeners.set(address, listener)
    this.#processes.set(listener.ip, listener.process)
    return () => this.#listeners.delete(address)
  }

  /** Replaces the current partition. Without an argument, it heals the network. */
  partition(isBlocked?: Partition): void {
    this.#partition = isBlocked
    for (const retry of this.#heldBack.splice(0)) this.simulation.after(0, retry)
  }

  isBlocked(from: string, to: string): boolean {
    return this.#partition?.(from, to) === true
  }

  isRunning(ip: string): boolean {
    return this.#processes.get(ip)?.isAlive === true
  }

  /** Calls `onArrival` after `delayMs`, or later if a partition is in the way. */
  transmit(from: Endpoint, to: string, delayMs: number, onArrival: () => void): void {
    const arrive = (): void => {
      if (!this.isBlocked(from.ip, to)) onArrival()
      else if (from.process.isAlive) this.#heldBack.push(arrive)
    }
    this.simulation.after(delayMs, arrive)
  }

  /** Opens a connection. The socket stays silent if nothing answers. */
  connect(from: Endpoint, address: string, onConnected: () => void): SimulatedSocket {
    const latencyMs = this.#latencyMs * (1 + this.#random.integer(1_000) / 1_000)
    const client = new SimulatedSocket(this, from, multiaddr(address), latencyMs)
    client.transmit(() => {
      if (!client.isOpen || !this.isRunning(client.remoteIp)) return
      const listener = this.#listeners.get(address)
      if (listener?.process.isAlive !== true) {
        client.resetByKernel('ECONNREFUSED')
        return
      }
      const source = multiaddr(`/ip4/${from.ip}/tcp/${CLIENT_PORT}`)
      const server = new SimulatedSocket(this, listener, source, latencyMs)
      server.peer = client
      client.peer = server
      // The kernel completes the connection, however busy the process is.
      this.transmit(listener, from.ip, latencyMs, () => from.process.onInput(onConnected))
      listener.process.onInput(() => listener.onConnection(server))
    })
    return client
  }
}

/** One end of a TCP connection. */
export class SimulatedSocket implements Wire {
  readonly remoteAddr: Multiaddr
  readonly remoteIp: string
  readonly local: Endpoint
  peer: SimulatedSocket | undefined
  reader: WireReader | undefined
  /** Number of keepalives that have arrived. */
  keepalives = 0
  /** Called before anything other than a keepalive is sent or read. */
  onActivity: (() => void) | undefined
  readonly #network: SimulatedNetwork
  readonly #latencyMs: number
  /** The actions of the packets in flight. The queue keeps them in order. */
  readonly #inFlight: (() => void)[] = []
  #isOpen = true

  constructor(network: SimulatedNetwork, local: Endpoint, remote: Multiaddr, latencyMs: number) {
    this.#network = network
    this.local = local
    this.remoteAddr = remote
    this.remoteIp = remote.getComponents()[0]?.value ?? ''
    this.#latencyMs = latencyMs
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  send(packet: Packet): void {
    if (!this.#isOpen) return
    this.onActivity?.()
    this.#deliver((peer) => peer.#onPacket(packet))
  }

  /** Keepalives arrive at once and cost nothing, so that they need no events of their own. */
  sendKeepalive(): void {
    const { peer } = this
    if (peer === undefined || this.#network.isBlocked(this.local.ip, this.remoteIp)) return
    if (peer.local.process.isAlive) peer.keepalives += 1
    else if (this.#network.isRunning(this.remoteIp)) this.resetByKernel('ECONNRESET')
  }

  abort(error: Error): void {
    if (!this.#isOpen) return
    this.#deliver((peer) => peer.#onClose(socketError('ECONNRESET')))
    this.#onClose(error)
  }

  /** Runs `onArrival` at the other machine, after everything that was sent earlier. */
  transmit(onArrival: () => void): void {
    const { process } = this.local
    if (!process.isAlive) return
    const delayMs = process.monotonicMs() - this.#network.simulation.nowMs + this.#latencyMs
    this.#inFlight.push(onArrival)
    this.#network.transmit(this.local, this.remoteIp, delayMs, () => this.#inFlight.shift()?.())
  }

  /** Closes the socket because the other machine knows nothing of the connection. */
  resetByKernel(code: string): void {
    this.#network.simulation.after(this.#latencyMs, () =>
      this.local.process.onInput(() => this.#onClose(socketError(code))),
    )
  }

  #deliver(job: (peer: SimulatedSocket) => void): void {
    this.transmit(() => {
      const { peer } = this
      if (peer === undefined) return
      if (peer.local.process.isAlive) peer.local.process.onInput(() => job(peer))
      else if (this.#network.isRunning(this.remoteIp)) this.resetByKernel('ECONNRESET')
    })
  }

  #onPacket(packet: Packet): void {
    if (!this.#isOpen) return
    this.onActivity?.()
    this.reader?.onPacket(packet)
  }

  #onClose(error: Error): void {
    if (!this.#isOpen) return
    this.#isOpen = false
    this.onActivity?.()
    this.reader?.onClose(error)
  }
}

function socketError(code: string): Error {
  return Object.assign(new Error(code), { code })
}
