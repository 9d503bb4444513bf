/**
 * Clients and backends for the load balancer conformance suite. They use real sockets and a line
 * protocol, in which a backend answers each line with its name. They run on loopback, or in network
 * namespaces connected to the node whose kernel does the balancing.
 */
import { createSocket, type Socket as DatagramSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, createServer, isIPv6, type AddressInfo, type Server, type Socket } from 'node:net'
import { duplexPair, type Duplex } from 'node:stream'
import { until } from '../../base/testing/until.ts'
import type { Backend, RemoteConnection, VirtualServer } from '../interfaces.ts'
import { resetSocket } from '../userspace/relay.ts'

/** The default listen address, unless a {@link Topology} overrides it. */
export const LOOPBACK = '127.0.0.1'
const LOOPBACK_6 = '::1'
/** Number of additional clients in a topology, each with its own address. */
export const NEIGHBOURS = 16

/** A host, or a network namespace acting as one, on which tests open sockets. */
export interface TestHost {
  /** The address at which the node reaches this host. */
  readonly address: string
  /** Listens on a free port. */
  listen(server: Server): Promise<void>
  /** Binds to a free port. */
  bind(socket: DatagramSocket): Promise<void>
  /** Opens a connection that supports half-close. @throws if the connection is refused */
  connect(port: number, host: string): Promise<Socket>
}

/** A host for clients, with the address that they connect to. */
export interface ClientHost extends TestHost {
  readonly dialAddress: string
}

/** The environment that a driver is tested in. */
export interface Topology {
  /**
   * - `sockets`: the driver listens in this process and sees every byte.
   * - `kernel`: the driver programs a kernel. Changes take effect by the time `apply` resolves, and
   *   a client notices a dropped connection only when it next sends data.
   */
  readonly driver: 'sockets' | 'kernel'
  /** Address of virtual servers. */
  readonly listenAddress: string
  readonly clients: ClientHost
  /** {@link NEIGHBOURS} clients with distinct addresses, or none if that is not possible. */
  readonly neighbours: readonly ClientHost[]
  /** Backends are assigned to these hosts round-robin. */
  readonly backends: readonly TestHost[]
  /** An address that silently drops all packets. Kernel topologies only. */
  readonly silentAddress?: string
}

/** Opens sockets in this process, with `address` as the source address of clients. */
function loopbackHost(address: string, dialAddress = address): ClientHost {
  return {
    address,
    dialAddress,
    async listen(server) {
      server.listen(0, address)
      await once(server, 'listening')
    },
    async bind(socket) {
      socket.bind(0, address)
      await once(socket, 'listening')
    },
    async connect(port, host) {
      const socket = connect({ host, port, localAddress: address, allowHalfOpen: true })
      await once(socket, 'connect')
      return socket
    },
  }
}

const ON_LOOPBACK = loopbackHost(LOOPBACK)
const ON_LOOPBACK_6 = loopbackHost(LOOPBACK_6)

/** A topology that is entirely on loopback, for drivers that use sockets. */
export const LOOPBACK_TOPOLOGY: Topology = {
  driver: 'sockets',
  listenAddress: LOOPBACK,
  clients: ON_LOOPBACK,
  neighbours: Array.from({ length: NEIGHBOURS }, (_, index) =>
    loopbackHost(`127.9.0.${20 + index}`, LOOPBACK),
  ),
  backends: [ON_LOOPBACK],
}

/** The IPv6 loopback topology. It has no neighbours because there is only one loopback address. */
export const LOOPBACK_TOPOLOGY_6: Topology = {
  driver: 'sockets',
  listenAddress: LOOPBACK_6,
  clients: ON_LOOPBACK_6,
  neighbours: [],
  backends: [ON_LOOPBACK_6],
}

export function pause(ms: number): Promise<void> {
  return new Promise((resolve) => {
    setTimeout(resolve, ms)
  })
}

/** Returns the value of `progress` once it stops changing. */
export async function untilStalled(progress: () => number): Promise<number> {
  let last = -1
  await until('progress has started', () => progress() > 0)
  while (progress() !== last) {
    last = progress()
    await pause(300)
  }
  return last
}

/** A backend that runs `onClient` for each connection. */
export class TestBackend {
  readonly name: string
  readonly address: string
  readonly port: number
  readonly sockets = new Set<Socket>()
  readonly #server: Server

  private constructor(name: string, server: Server, address: string) {
    this.name = name
    this.address = address
    this.port = portOf(server)
    this.#server = server
  }

  static async start(
    name: string,
    onClient = respondWithName,
    host: TestHost = ON_LOOPBACK,
  ): Promise<TestBackend> {
    const server = createServer({ allowHalfOpen: true })
    await host.listen(server)
    const backend = new TestBackend(name, server, host.address)
    server.on('connection', (socket) => {
      backend.sockets.add(socket)
      socket.on('error', () => {})
      socket.once('close', () => backend.sockets.delete(socket))
      onClient(socket, name)
    })
    return backend
  }

  /** Returns this server as a backend of a virtual server. */
  backend(weight = 1): Backend {
    const { name: taskId, address, port } = this
    return { taskId, nodeId: 'here', local: true, address, port, weight }
  }

  /** Simulates a crash by closing the port and resetting every connection. */
  stop(): void {
    this.#server.close()
    for (const socket of this.sockets) resetSocket(socket)
  }
}

/** Answers each line with the backend's name, and closes after the client does. */
function respondWithName(socket: Socket, name: string): void {
  let partialLine = ''
  socket.setEncoding('utf8')
  socket.on('data', (text) => {
    const lines = (partialLine + String(text)).split('\n')
    partialLine = lines.pop() ?? ''
    for (const _ of lines) socket.write(`${name}\n`)
  })
  socket.on('end', () => socket.end())
}

export function virtualServer(
  port: number,
  backends: readonly Backend[],
  protocol: 'tcp' | 'udp' | 'sctp' = 'tcp',
  address: string = LOOPBACK,
): VirtualServer {
  return { id: `service/${protocol}/${port}`, protocol, address, port, backends }
}

/**
 * The port ranges for tests: `processes` ranges of `each` ports, starting at `first`. They lie
 * below the kernel's ephemeral range.
 */
const TEST_PORTS = { first: 10_000, each: 100, processes: 200 } as const
let portsAllocated = 0

/**
 * Returns a free loopback TCP port. Each process uses its own range, so that no other test takes
 * the port in the meantime.
 */
export async function freePort(): Promise<number> {
  for (;;) {
    const { first, each, processes } = TEST_PORTS
    const port = first + (process.pid % processes) * each + (portsAllocated % each)
    portsAllocated += 1
    const server = createServer()
    const isFree = await new Promise<boolean>((resolve) => {
      server.once('error', () => resolve(false)).listen(port, LOOPBACK, () => resolve(true))
    })
    if (!isFree) continue
    server.close()
    await once(server, 'close')
    return port
  }
}

function portOf(server: Server): number {
  const address: AddressInfo | string | null = server.address()
  if (address === null || typeof address === 'string')
    throw new Error('the server is not listening on a port')
  return address.port
}

/** An open client connection that records what it receives. */
export class TestClient {
  readonly socket: Socket
  /** The data received so far. */
  text = ''
  ended = false
  closed = false

  private constructor(socket: Socket) {
    this.socket = socket
    socket.on('error', () => {})
    socket.once('close', () => {
      this.closed = true
    })
  }

  static async open(
    port: number,
    options: { readonly read?: boolean; readonly from?: ClientHost } = {},
  ): Promise<TestClient> {
    const from = options.from ?? ON_LOOPBACK
    const socket = await from.connect(port, from.dialAddress)
    const client = new TestClient(socket)
    socket.on('end', () => {
      client.ended = true
    })
    if (options.read !== false) {
      socket.on('data', (chunk) => {
        client.text += String(chunk)
      })
    }
    return client
  }

  /** Sends a line and returns the response. @throws if the connection closes first */
  async request(): Promise<string> {
    const before = this.text.length
    this.socket.write('who\n')
    await until(
      'a response arrives',
      () => this.text.includes('\n', before) || this.ended || this.closed,
    )
    const response = this.text.slice(before)
    if (!response.endsWith('\n')) throw new Error('connection closed before the response arrived')
    return response.trimEnd()
  }
}

/** Sends one request on a new connection. @throws if there is no response */
export async function requestOnce(port: number, from: ClientHost = ON_LOOPBACK): Promise<string> {
  const client = await TestClient.open(port, { from })
  try {
    return await client.request()
  } finally {
    client.socket.destroy()
  }
}

/** Sends `count` sequential requests and counts the responses from each backend. */
export async function countResponses(
  port: number,
  count: number,
  from: ClientHost = ON_LOOPBACK,
): Promise<Map<string, number>> {
  const counts = new Map<string, number>()
  for (let i = 0; i < count; i += 1) {
    const name = await requestOnce(port, from)
    counts.set(name, (counts.get(name) ?? 0) + 1)
  }
  return counts
}

function datagramSocket({ address }: TestHost): DatagramSocket {
  return createSocket(isIPv6(address) ? 'udp6' : 'udp4')
}

/** A UDP backend that answers every datagram with its name and the datagram. */
export async function udpBackend(
  name: string,
  host: TestHost = ON_LOOPBACK,
): Promise<{ readonly backend: Backend; close(): void }> {
  const socket = datagramSocket(host)
  socket.on('message', (text, from) =>
    socket.send(`${name} ${String(text)}`, from.port, from.address),
  )
  await host.bind(socket)
  const { port } = socket.address()
  const { address } = host
  const backend = { taskId: name, nodeId: 'here', local: true, address, port, weight: 1 }
  return { backend, close: () => socket.close() }
}

interface DatagramClient {
  /** Sends a datagram and waits for the reply. */
  request(text: string): Promise<string>
  send(text: string): void
  /** Sends datagrams until the port is reported as closed. */
  untilRefused(): Promise<void>
  close(): void
}

/** Creates a UDP client with its own port. It supports one request at a time. */
export async function datagramClient(
  port: number,
  from: ClientHost = ON_LOOPBACK,
): Promise<DatagramClient> {
  const socket = datagramSocket(from)
  // Treat ECONNREFUSED like a missing reply.
  socket.on('error', () => {})
  await from.bind(socket)
  socket.connect(port, from.dialAddress)
  await once(socket, 'connect')
  return {
    async request(text) {
      let response: string | undefined
      socket.once('message', (datagram) => {
        response = String(datagram)
      })
      socket.send(text)
      await until('a datagram', () => response !== undefined)
      return response ?? ''
    },
    async untilRefused() {
      let isRefused = false
      socket.once('error', () => (isRefused = true))
      await until('a refusal', () => {
        if (!isRefused) socket.send('anyone?')
        return isRefused
      })
    },
    send: (text) => socket.send(text),
    close: () => socket.close(),
  }
}

/** Adapts a Node duplex stream to the mesh's stream interface. */
export function toConnection(stream: Duplex): RemoteConnection {
  stream.on('error', () => {})
  return {
    // Default iteration destroys the stream at its end, which would close the other direction too.
    source: { [Symbol.asyncIterator]: () => stream.iterator({ destroyOnReturn: false }) },
    async write(chunk) {
      if (stream.destroyed) throw new Error('stream: reset')
      if (!stream.write(chunk)) await once(stream, 'drain')
    },
    end: () =>
      new Promise((resolve) => {
        stream.end(() => resolve())
      }),
    abort: (reason) => stream.destroy(reason),
  }
}

/** Returns both ends of a stream between two nodes. Aborting one end aborts the other. */
export function connectionPair(): readonly [RemoteConnection, RemoteConnection] {
  const [left, right] = duplexPair()
  left.once('close', () => right.destroy(left.errored ?? undefined))
  right.once('close', () => left.destroy(right.errored ?? undefined))
  return [toConnection(left), toConnection(right)]
}
