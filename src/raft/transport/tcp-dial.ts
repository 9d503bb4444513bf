/** Opens outgoing connections. Addresses have the form `host:port`. */
import { connect, type Socket } from 'node:net'
import type { Clock } from '../base/clock.ts'
import { RaftError } from '../base/errors.ts'
import type { ServerId } from '../runtime/interfaces.ts'
import { Connection, type ConnectionEvents } from './tcp-connection.ts'
import { FRAME } from './tcp-frames.ts'
import { encodeHello, type Lane } from './tcp-hello.ts'
import { connectSecurely, type TlsSettings } from './tcp-tls.ts'

/** How long a peer has to accept a connection. */
const CONNECT_TIMEOUT_MS = 2_000

/** The local side of an outgoing connection. */
export interface Dialer {
  readonly clock: Clock
  readonly id: ServerId
  /** The address at which the peer can connect back. */
  readonly address: string
  readonly tls?: TlsSettings
}

/** The peer to connect to, and the lane to open. */
interface DialTarget {
  readonly id: ServerId
  readonly address: string
  readonly lane: Lane
}

const ADDRESS = /^(?:\[(?<v6>[^\]]+)\]|(?<name>[^:@]+)):(?<port>\d{1,5})$/

/** Whether `address` has the form `host:port`. */
export function isAddress(address: string): boolean {
  return ADDRESS.test(address)
}

/** Parses `host:port`, with an IPv6 host in brackets. @throws INVALID_ARGUMENT */
export function parseAddress(address: string): { readonly host: string; readonly port: number } {
  const found = ADDRESS.exec(address)?.groups
  const host = found?.['v6'] ?? found?.['name']
  if (host === undefined) {
    throw new RaftError('INVALID_ARGUMENT', `address ${address} is not in host:port format`)
  }
  return { host, port: Number(found?.['port']) }
}

/**
 * Returns the address at which to connect back to a peer that advertises `address`. A wildcard host
 * is replaced with the socket's remote address.
 */
export function returnAddress(address: string | undefined, socket: Socket): string | undefined {
  if (address === undefined || !isAddress(address)) return undefined
  const { host, port } = parseAddress(address)
  const { remoteAddress } = socket
  if ((host !== '0.0.0.0' && host !== '::') || remoteAddress === undefined) return address
  return remoteAddress.includes(':') ? `[${remoteAddress}]:${port}` : `${remoteAddress}:${port}`
}

/** Connects to a peer and sends the hello frame. @throws UNAVAILABLE, ABORTED */
export async function connectTo(
  dialer: Dialer,
  { id, address, lane }: DialTarget,
  events: ConnectionEvents,
  signal: AbortSignal,
): Promise<Connection> {
  const socket = await dial(dialer, { id, address }, signal)
  const connection = new Connection(socket, events)
  const { id: from, address: listenAddress } = dialer
  connection.send(FRAME.hello, encodeHello({ from, to: id, lane, address: listenAddress }))
  return connection
}

/** Opens a socket to the peer. @throws UNAVAILABLE, ABORTED */
function dial(
  { clock, tls }: Dialer,
  { id, address }: Omit<DialTarget, 'lane'>,
  signal: AbortSignal,
): Promise<Socket> {
  const endpoint = parseAddress(address)
  return new Promise((resolve, reject) => {
    const socket =
      tls === undefined
        ? connect({ ...endpoint, noDelay: true })
        : connectSecurely(tls, id, endpoint)
    const settle = (): void => {
      timer.cancel()
      signal.removeEventListener('abort', onAbort)
      socket.off('error', onError)
    }
    const fail = (error: RaftError): void => {
      settle()
      socket.on('error', () => {}) // The failure is reported below, so ignore later errors.
      socket.destroy()
      reject(error)
    }
    const onError = (cause: Error): void =>
      fail(new RaftError('UNAVAILABLE', `cannot reach the server at ${address}`, { cause }))
    const onAbort = (): void => fail(new RaftError('ABORTED', 'raft connection: aborted'))
    const timer = clock.after(CONNECT_TIMEOUT_MS, () => {
      fail(new RaftError('UNAVAILABLE', `server at ${address}: connection timed out`))
    })
    socket.once('error', onError)
    signal.addEventListener('abort', onAbort, { once: true })
    if (signal.aborted) onAbort()
    socket.once(tls === undefined ? 'connect' : 'secureConnect', () => {
      settle()
      resolve(socket)
    })
  })
}
