/**
 * A helper process that runs in its own namespace and takes commands from the suite over IPC. It
 * can act as a client, or as an HTTP and UDP server that replies with a given name.
 */
import { createSocket, type Socket } from 'node:dgram'
import { Agent, createServer, get } from 'node:http'
import { setTimeout } from 'node:timers/promises'

/** A command for a peer. `connection` names a connection that is kept open. */
export type PeerRequest =
  | { readonly type: 'serve'; readonly name: string; readonly port: number; readonly host?: string }
  | {
      readonly type: 'get'
      readonly host: string
      readonly port: number
      /** If omitted, the request uses a new connection. */
      readonly connection?: string
      readonly from?: string
    }
  | {
      readonly type: 'datagram'
      readonly host: string
      readonly port: number
      readonly connection: string
    }

/**
 * Request timeout, after which the result is `silence`. A busy host can stall a guest for seconds.
 */
const TIMEOUT_MS = 60_000
/** The timeout for datagrams is shorter, because they may be lost and are then resent. */
const DATAGRAM_TIMEOUT_MS = 4_000

const agents = new Map<string, Agent>()
const sockets = new Map<string, Socket>()

process.on('message', ({ id, request }: { id: number; request: PeerRequest }) => {
  void handle(request).then((text) => process.send?.({ id, text }))
})
process.on('disconnect', () => process.exit())
process.send?.({ id: 0, text: 'ready' })

function handle(request: PeerRequest): Promise<string> {
  switch (request.type) {
    case 'serve':
      return serve(request.name, request.port, request.host ?? '::')
    case 'get':
      return sendGet(request)
    case 'datagram':
      return sendDatagram(request)
    default:
      return request satisfies never
  }
}

/** Serves HTTP and UDP, replying with the peer's name and the client's address. */
async function serve(name: string, port: number, host: string): Promise<string> {
  const server = createServer((incoming, response) => {
    response.end(`${name} ${unmapIpv4(incoming.socket.remoteAddress ?? '')}`)
  })
  server.keepAliveTimeout = 0
  const isIpv6 = host.includes(':')
  const socket = createSocket(isIpv6 ? 'udp6' : 'udp4')
  socket.on('message', (_text, from) => {
    socket.send(`${name} ${unmapIpv4(from.address)}`, from.port, from.address)
  })
  socket.bind(port, host)
  await new Promise<void>((resolve) => {
    server.listen(port, host, resolve)
  })
  return 'serving'
}

function unmapIpv4(address: string): string {
  return address.replace(/^::ffff:/, '')
}

/** Returns the response body, `error CODE` or `silence`. */
function sendGet(request: Extract<PeerRequest, { type: 'get' }>): Promise<string> {
  const { host, port, connection, from } = request
  const agent = connection === undefined ? new Agent() : keepAliveAgent(connection)
  return new Promise((resolve) => {
    const target = { host, port, agent, localAddress: from }
    const outgoing = get({ ...target, timeout: TIMEOUT_MS }, (response) => {
      let text = ''
      response.setEncoding('utf8')
      response.on('data', (chunk) => {
        text += String(chunk)
      })
      response.on('end', () => resolve(text))
    })
    outgoing.on('timeout', () => {
      resolve('silence')
      outgoing.destroy()
    })
    outgoing.on('error', (error: NodeJS.ErrnoException) => resolve(`error ${error.code ?? ''}`))
  })
}

function keepAliveAgent(connection: string): Agent {
  const existing = agents.get(connection)
  if (existing !== undefined) return existing
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  agents.set(connection, agent)
  return agent
}

async function sendDatagram(request: Extract<PeerRequest, { type: 'datagram' }>): Promise<string> {
  const { host, port, connection } = request
  const socket = sockets.get(connection) ?? createSocket(host.includes(':') ? 'udp6' : 'udp4')
  sockets.set(connection, socket)
  const reply = new Promise<string>((resolve) => {
    socket.once('message', (text) => resolve(String(text)))
    socket.once('error', (error: NodeJS.ErrnoException) => resolve(`error ${error.code ?? ''}`))
  })
  socket.send('who', port, host)
  return Promise.race([reply, setTimeout(DATAGRAM_TIMEOUT_MS, 'silence')])
}
