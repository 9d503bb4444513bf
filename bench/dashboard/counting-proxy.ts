/** Forwards connections and counts their bytes, after any compression that the two ends apply. */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { AddressInfo, ListenOptions, NetConnectOpts, Server, Socket } from 'node:net'

export interface ByteCounts {
  readonly toServer: number
  readonly toClient: number
}

export class CountingProxy implements AsyncDisposable {
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  #counts = { toServer: 0, toClient: 0 }

  private constructor(target: NetConnectOpts) {
    this.#server = createServer({ noDelay: true }, (client) => {
      const server = connect({ ...target, noDelay: true })
      this.#forward(client, server, 'toServer')
      this.#forward(server, client, 'toClient')
    })
  }

  static async start(listen: ListenOptions, target: NetConnectOpts): Promise<CountingProxy> {
    const proxy = new CountingProxy(target)
    await once(proxy.#server.listen(listen), 'listening')
    return proxy
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port
  }

  /** Returns the bytes since the previous call. */
  take(): ByteCounts {
    const counts = this.#counts
    this.#counts = { toServer: 0, toClient: 0 }
    return counts
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy()
    await this.#server[Symbol.asyncDispose]()
  }

  #forward(from: Socket, to: Socket, direction: keyof ByteCounts): void {
    this.#sockets.add(from)
    from.on('data', (chunk: Buffer) => (this.#counts[direction] += chunk.length))
    from.on('error', () => to.destroy())
    from.once('close', () => this.#sockets.delete(from))
    from.pipe(to)
  }
}
