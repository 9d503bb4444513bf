/** Makes connections; addresses are `host:port`. */
import { connect, type Socket } from 'node:net'
import type { Clock } from '../base/clock.ts'
import { RaftError } from '../base/errors.ts'
import type { ServerId } from '../runtime/ports.ts'
import { Connection, type ConnectionEvents } from './tcp-connection.ts'
import { FRAME } from './tcp-frames.ts'
import { encodeHello, type Lane } from './tcp-hello.ts'
import { connectSecurely, type TlsSettings } from './tcp-tls.ts'

/** Time in which a peer must accept, milliseconds. */
const CONNECT_TIMEOUT_MS = 2_000

/** Who calls. */
export interface Caller {
  readonly clock: Clock
  readonly id: ServerId
  /** Where the other side can call back. */
  readonly address: string
  readonly tls?: TlsSettings
}

/** Who is called, and for what. */
interface Called {
  readonly id: ServerId
  readonly address: string
  readonly lane: Lane
}

const ADDRESS = /^(?:\[(?<v6>[^\]]+)\]|(?<name>[^:@]+)):(?<port>\d{1,5})$/

/** Whether it is `host:port`. */
export function isAddress(address: string): boolean {
  return ADDRESS.test(address)
}

/** `host:port`, the host of IPv6 in brackets. @throws INVALID_ARGUMENT */
export function parseAddress(address: string): { readonly host: string; readonly port: number } {
  const found = ADDRESS.exec(address)?.groups
  const host = found?.['v6'] ?? found?.['name']
  if (host === undefined) {
    throw new RaftError('INVALID_ARGUMENT', `address ${address}: is not host:port`)
  }
  return { host, port: Number(found?.['port']) }
}

/** Where to call back who says that it listens at `address`: on all of its own, perhaps. */
export function callBackAddress(address: string | undefined, socket: Socket): string | undefined {
  if (address === undefined || !isAddress(address)) return undefined
  const { host, port } = parseAddress(address)
  const { remoteAddress } = socket
  if ((host !== '0.0.0.0' && host !== '::') || remoteAddress === undefined) return address
  return remoteAddress.includes(':') ? `[${remoteAddress}]:${port}` : `${remoteAddress}:${port}`
}

/** A connection on which `caller` has said who it is. @throws UNAVAILABLE, ABORTED */
export async function call(
  caller: Caller,
  { id, address, lane }: Called,
  events: ConnectionEvents,
  signal: AbortSignal,
): Promise<Connection> {
  const socket = await dial(caller, { id, address }, signal)
  const connection = new Connection(socket, events)
  const { id: from, address: back } = caller
  connection.send(FRAME.hello, encodeHello({ from, to: id, lane, address: back }))
  return connection
}

/** An open socket. @throws UNAVAILABLE, ABORTED */
function dial(
  { clock, tls }: Caller,
  { id, address }: Omit<Called, 'lane'>,
  signal: AbortSignal,
): Promise<Socket> {
  const place = parseAddress(address)
  return new Promise((resolve, reject) => {
    const socket =
      tls === undefined ? connect({ ...place, noDelay: true }) : connectSecurely(tls, id, place)
    const settle = (): void => {
      timer.cancel()
      signal.removeEventListener('abort', onAbort)
      socket.off('error', onError)
    }
    const fail = (error: RaftError): void => {
      settle()
      socket.on('error', () => {}) // It is destroyed; its owner has been told already.
      socket.destroy()
      reject(error)
    }
    const onError = (cause: Error): void =>
      fail(new RaftError('UNAVAILABLE', `server at ${address}: cannot be reached`, { cause }))
    const onAbort = (): void => fail(new RaftError('ABORTED', 'raft connection: withdrawn'))
    const timer = clock.after(CONNECT_TIMEOUT_MS, () => {
      fail(new RaftError('UNAVAILABLE', `server at ${address}: does not answer`))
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
