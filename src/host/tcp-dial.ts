/** Opens a TCP connection, optionally from another network namespace. */
import { once } from 'node:events'
import { connect, isIPv6, type Socket } from 'node:net'
import { requireAddon } from './addon.ts'

interface SocketAddon {
  /** Returns the descriptor of an unconnected socket in a network namespace. */
  tcpSocketIn(netns: string, isIPv6: boolean): number
}

interface DialOptions {
  readonly host: string
  readonly port: number
  readonly timeoutMs: number
  /** The path of the namespace to connect from. It requires the addon. */
  readonly netns?: string | undefined
}

/** @throws the system's error, which is ETIMEDOUT after `timeoutMs` */
export async function dialTcp(options: DialOptions, signal?: AbortSignal): Promise<Socket> {
  const { host, port, timeoutMs, netns } = options
  const from = netns && { fd: requireAddon<SocketAddon>().tcpSocketIn(netns, isIPv6(host)) }
  const socket = connect({ host, port, allowHalfOpen: true, ...from })
  socket.setTimeout(timeoutMs, () => {
    socket.destroy(Object.assign(new Error('timed out'), { code: 'ETIMEDOUT' }))
  })
  try {
    await once(socket, 'connect', { signal })
    // An error before the caller's first read is kept in the socket, and reported by that read.
    return socket.setTimeout(0).on('error', () => socket.destroy())
  } catch (error) {
    socket.destroy()
    throw error
  }
}
