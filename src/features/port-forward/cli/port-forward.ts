/** `skein port-forward` */
import { once } from 'node:events'
import { createServer, type AddressInfo, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { errorText, hasErrno } from '../../../base/errors.ts'
import { CommandError, type Command, type CommandContext } from '../../../cli/parser/command.ts'
import { stopSignal } from '../../../cli/stop-signal.ts'
import { ConnectionError } from '../../../client/connection.ts'
import { routeTarget } from '../../../http/skein-routes.ts'
import { relayFrames, reset } from '../framed-relay.ts'
import { parsePortPair, type PortPair } from './port-pairs.ts'

const ADDRESS = '127.0.0.1'

/** @limit networks Connections of one `port-forward` over SSH. Each is a process on the manager. */
const SSH_CONNECTIONS_MAX = 32

export const portForward: Command = {
  usage: 'SERVICE|TASK [LOCAL:]PORT [[LOCAL:]PORT...]',
  short:
    'Forward ports on 127.0.0.1 to TCP ports of a service or task, which need not be published. ' +
    'Each connection goes to a task that is running at that moment.',
  examples: [
    { help: 'Reach a database at 127.0.0.1:5432', line: 'skein port-forward db 5432' },
    { help: 'Use other local ports', line: 'skein port-forward web 8080:80 8443:443' },
    { help: 'Reach one replica on any free port', line: 'skein port-forward web.2 0:80' },
  ],
  minimum: 2,
  isLongLived: true,
  flags: [],
  async run(context, args) {
    const { client, console } = context
    const [target = '', ...ports] = args.positionals
    const pairs = ports.map(parsePortPair)
    const parameters = { target }
    const first = await client.request('POST /skein/port-forward/{target}/check', { parameters })
    using forwarder = new Forwarder(context, target)
    const lines: string[] = []
    for (const pair of pairs) {
      const port = await forwarder.listen(pair)
      lines.push(`Forwarding ${ADDRESS}:${port} to port ${pair.remote} of ${target}\n`)
    }
    const stopped = stopSignal(context.interruption())
    console.write(lines.join(''))
    console.writeError(`${first.Task} is running on ${first.Node}. Press Ctrl-C to stop.\n`)
    if (!stopped.aborted) await once(stopped, 'abort')
    return 0
  },
}

class Forwarder implements Disposable {
  readonly #context: CommandContext
  readonly #target: string
  readonly #sockets = new Set<Socket>()
  readonly #stop = new AbortController()

  constructor(context: CommandContext, target: string) {
    this.#context = context
    this.#target = target
  }

  /** Resolves to the local port. @throws CommandError */
  async listen(pair: PortPair): Promise<number> {
    const server = createServer({ allowHalfOpen: true }, (socket) => {
      void this.#serve(socket, pair.remote)
    })
    server.listen({ host: ADDRESS, port: pair.local, signal: this.#stop.signal })
    try {
      await once(server, 'listening')
    } catch (error) {
      throw this.#listenError(error, pair)
    }
    return (server.address() as AddressInfo).port
  }

  [Symbol.dispose](): void {
    this.#stop.abort()
    for (const socket of this.#sockets) reset(socket)
  }

  /** A connection that fails is reported, and does not affect the others. */
  async #serve(socket: Socket, port: number): Promise<void> {
    socket.on('error', () => socket.destroy())
    this.#sockets.add(socket)
    let session: Duplex | undefined
    try {
      session = await this.#open(port)
      await relayFrames(socket, session)
    } catch (error) {
      reset(socket)
      // A local client that drops its connection knows that already.
      if (socket.errored !== null || this.#stop.signal.aborted) return
      const reason = error instanceof ConnectionError ? error.message : errorText(error)
      this.#context.console.writeError(`A connection to port ${port} failed: ${reason}\n`)
    } finally {
      this.#sockets.delete(socket)
      // The last frame may still be on its way to the daemon, which then closes its side.
      session?.end(() => session?.destroy())
    }
  }

  async #open(port: number): Promise<Duplex> {
    const { client } = this.#context
    if (client.host.startsWith('ssh:') && this.#sockets.size > SSH_CONNECTIONS_MAX) {
      throw new CommandError(`at most ${SSH_CONNECTIONS_MAX} connections can be open over SSH`)
    }
    const parameters = { target: this.#target }
    const [, path] = routeTarget('POST /skein/port-forward/{target}/connect', { parameters })
    const query = { port: String(port) }
    const options = { query, hasOwnConnection: true, signal: this.#stop.signal }
    try {
      return await client.openSession(path, options)
    } catch (error) {
      // No data has been sent yet, so another manager can take the connection.
      if (!(error instanceof ConnectionError)) throw error
      return await client.openSession(path, options)
    }
  }

  #listenError(error: unknown, { local, remote }: PortPair): CommandError {
    const reason = hasErrno(error, 'EADDRINUSE')
      ? 'the port is in use'
      : hasErrno(error, 'EACCES')
        ? 'only root may use this port'
        : errorText(error)
    return new CommandError(
      `cannot listen on ${ADDRESS}:${local}: ${reason}. Choose another one with LOCAL:${remote}, ` +
        `or any free one with: skein port-forward ${this.#target} 0:${remote}`,
    )
  }
}
