/**
 * Meshes in which each pair has its own connections, which a test can reset, blackhole and restore.
 * Each node dials each other node through a small TCP forwarder on 127.x.y.z and knows no other
 * address, so a fault in the forwarder acts like a firewall, a broken cable or a lost route.
 */
import { createServer, connect, type Server, type Socket } from 'node:net'
import { once } from 'node:events'
import { DEFAULT_LINK_TIMERS } from '../links/link-interfaces.ts'
import type { MeshOptions, MeshHost } from '../mesh.ts'
import { loopbackMesh } from './swarm.ts'

type Pair = readonly [number, number]

/** How a forwarder treats its traffic: forward it, reset it, or silently drop it. */
type LinkState = 'up' | 'down' | 'blackhole'

class Forwarder {
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  readonly address: string
  #state: LinkState = 'up'

  private constructor(server: Server, host: string, target: { host: string; port: number }) {
    this.#server = server
    const address = server.address()
    this.address = `/ip4/${host}/tcp/${typeof address === 'object' ? (address?.port ?? 0) : 0}`
    server.on('connection', (socket) => this.#onConnection(socket, target))
  }

  static async start(host: string, target: { host: string; port: number }): Promise<Forwarder> {
    const server = createServer()
    server.listen(0, host)
    await once(server, 'listening')
    return new Forwarder(server, host, target)
  }

  set(state: LinkState): void {
    this.#state = state
    for (const socket of this.#sockets) {
      if (state === 'blackhole') socket.pause()
      else socket.destroy()
    }
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy()
    this.#server.close()
  }

  #onConnection(socket: Socket, target: { host: string; port: number }): void {
    this.#track(socket)
    if (this.#state === 'down') socket.destroy()
    if (this.#state !== 'up') return
    const upstream = connect(target)
    this.#track(upstream)
    socket.pipe(upstream)
    upstream.pipe(socket)
    socket.on('close', () => upstream.destroy())
    upstream.on('close', () => socket.destroy())
  }

  #track(socket: Socket): void {
    this.#sockets.add(socket)
    socket.on('error', () => socket.destroy())
    socket.on('close', () => this.#sockets.delete(socket))
  }
}

/** Meshes and the forwarders between them. */
export class FaultyLinks implements AsyncDisposable {
  readonly meshes: readonly MeshHost[]
  /** Forwarders keyed by `from-to`, using the meshes' indexes. */
  readonly #forwarders: ReadonlyMap<string, Forwarder>

  private constructor(meshes: readonly MeshHost[], forwarders: ReadonlyMap<string, Forwarder>) {
    this.meshes = meshes
    this.#forwarders = forwarders
  }

  /**
   * Creates `size` meshes with per-index options. The pairs in `disconnected` start with their
   * links down. Call `join` to make the meshes members of each other.
   */
  static async create(
    size: number,
    disconnected: readonly Pair[] = [],
    options: (index: number) => Partial<MeshOptions> = () => ({}),
  ): Promise<FaultyLinks> {
    const meshes: MeshHost[] = []
    for (let index = 0; index < size; index += 1) {
      const listenAddresses = [`/ip4/127.70.0.${index + 1}/tcp/0`]
      const { timers, ...rest } = options(index)
      // A blackholed link never completes a dial, so dials need a short timeout.
      const { dialTimeoutMs } = DEFAULT_LINK_TIMERS
      const meshOptions = { ...rest, listenAddresses, timers: { dialTimeoutMs, ...timers } }
      meshes.push(await loopbackMesh(meshOptions))
    }
    const forwarders = new Map<string, Forwarder>()
    for (const from of meshes.keys()) {
      for (const [to, mesh] of meshes.entries()) {
        if (from === to) continue
        const port = Number(mesh.self.addresses[0]?.split('/').at(-1))
        const target = { host: `127.70.0.${to + 1}`, port }
        forwarders.set(
          `${from}-${to}`,
          await Forwarder.start(`127.70.${from + 1}.${to + 1}`, target),
        )
      }
    }
    const net = new FaultyLinks(meshes, forwarders)
    for (const pair of disconnected) net.set(pair, 'down')
    return net
  }

  /** Makes all the meshes members of each other. */
  join(): void {
    for (const [from, mesh] of this.meshes.entries()) {
      const others = this.meshes.flatMap((other, to) => {
        const address = this.#forwarders.get(`${from}-${to}`)?.address
        return address === undefined ? [] : [{ ...other.self, addresses: [address] }]
      })
      mesh.setMembers(others)
    }
  }

  /** Sets the state of a pair's link in both directions. */
  set([a, other]: Pair, state: LinkState): void {
    this.#forwarders.get(`${a}-${other}`)?.set(state)
    this.#forwarders.get(`${other}-${a}`)?.set(state)
  }

  /** Sets the state of all links of one node. */
  setNode(index: number, state: LinkState): void {
    for (const other of this.meshes.keys()) if (other !== index) this.set([index, other], state)
  }

  mesh(index: number): MeshHost {
    const mesh = this.meshes[index]
    if (mesh === undefined) throw new Error(`no mesh ${index}`)
    return mesh
  }

  id(index: number): string {
    return this.mesh(index).self.nodeId
  }

  /** Returns the path between two meshes: `direct`, the index of the relay, or `none`. */
  path(from: number, to: number): 'direct' | 'none' | number {
    const peer = this.mesh(from)
      .peers()
      .find(({ nodeId }) => nodeId === this.id(to))
    if (peer?.reachable !== true) return 'none'
    return peer.via === undefined
      ? 'direct'
      : this.meshes.findIndex((mesh) => mesh.self.nodeId === peer.via)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.meshes.map((mesh) => mesh.close()))
    for (const forwarder of this.#forwarders.values()) forwarder.close()
  }
}
