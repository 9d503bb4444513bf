/** An HTTPS listener that redirects a browser whose user typed `http://`, or no scheme at all. */
import type { Server } from 'node:https'
import type { Socket } from 'node:net'
import type { TlsOptions } from 'node:tls'
import { HTTP_OPTIONS } from './dashboard-server.ts'

/** The time that a client gets to send its first byte, and then to finish the TLS handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000

/** Further connections from an address are closed, so that one machine cannot lock out the rest. */
export const ADDRESS_CONNECTIONS_MAX = 64

/** The first byte that a TLS client sends (RFC 8446, 5.1). */
const HANDSHAKE_RECORD = 22

export function createHttpsListener(tls: TlsOptions): Server {
  const listener = process
    .getBuiltinModule('node:https')
    .createServer({ ...HTTP_OPTIONS, ...tls, handshakeTimeout: HANDSHAKE_TIMEOUT_MS })
  const sockets = new Map<Socket, string | undefined>()
  // The server's own handlers start the handshake, so they must wait for the first byte.
  const handshakes = listener.listeners('connection')
  listener.removeAllListeners('connection').on('connection', (socket: Socket) => {
    const close = (): void => void socket.destroy()
    const { remoteAddress } = socket
    const others = [...sockets.values()].filter((address) => address === remoteAddress)
    if (others.length >= ADDRESS_CONNECTIONS_MAX) return close()
    sockets.set(socket, remoteAddress)
    socket.once('close', () => sockets.delete(socket))
    socket.on('error', close).setTimeout(HANDSHAKE_TIMEOUT_MS, close)
    socket.once('data', (first: Buffer) => {
      if (first[0] !== HANDSHAKE_RECORD) {
        socket.end(redirect(first.toString('latin1')), close)
        return
      }
      socket.setTimeout(0).pause().unshift(first)
      for (const start of handshakes) Reflect.apply(start, listener, [socket])
    })
  })
  return listener
}

/** The redirect is temporary, because the port may serve plain HTTP for another program later. */
function redirect(request: string): string {
  const [, path = '/'] = /^GET (\/[!-~]*) /.exec(request) ?? []
  const [, host] = /\r\nhost: *([\w.:[\]-]+)\r\n/i.exec(request) ?? []
  const body = "Skein's dashboard requires HTTPS. Use https:// instead of http://.\n"
  const head = [
    ...(host === undefined
      ? ['HTTP/1.1 400 Bad Request']
      : ['HTTP/1.1 307 Temporary Redirect', `Location: https://${host}${path}`]),
    'Connection: close',
    'Content-Type: text/plain',
    `Content-Length: ${body.length}`,
  ]
  return `${head.join('\r\n')}\r\n\r\n${body}`
}
