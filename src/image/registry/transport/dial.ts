/**
 * Opens a TCP connection to whichever of a host's addresses answers first (RFC 8305). Node's own
 * implementation abandons each attempt when it starts the next, so it needs either a short timeout,
 * which fails on satellite links, or a long one, which makes every connection wait for a broken
 * IPv6 route.
 */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { delay, type Clock } from '../../../base/clock.ts'

/** The head start that each attempt gets over the next one. */
const ATTEMPT_DELAY_MS = 300

export interface Address {
  readonly address: string
  readonly family: number
}

/** Starts one connection attempt. */
type Connector = (port: number, address: string) => Socket

/** Connects to one of `addresses`, which are in order of preference. */
export async function dial(
  clock: Clock,
  { addresses, port }: { readonly addresses: readonly Address[]; readonly port: number },
  signal: AbortSignal,
  connector: Connector = connect,
): Promise<Socket> {
  const sockets: Socket[] = []
  const attempts: Promise<Socket>[] = []
  const finished = new AbortController()
  const waiting = AbortSignal.any([signal, finished.signal])
  let winner: Socket | undefined
  try {
    for (const { address } of alternateFamilies(addresses)) {
      signal.throwIfAborted()
      // A losing attempt may still fail after `once` has stopped listening.
      const socket = connector(port, address).on('error', () => undefined)
      sockets.push(socket)
      attempts.push(once(socket, 'connect', { signal: waiting }).then(() => socket))
      const connected = Promise.any(attempts).catch(() => undefined)
      if (await Promise.race([connected, delay(clock, ATTEMPT_DELAY_MS, waiting)])) break
    }
    winner = await Promise.any(attempts)
    return winner
  } finally {
    finished.abort()
    for (const socket of sockets) if (socket !== winner) socket.destroy()
  }
}

function alternateFamilies(addresses: readonly Address[]): readonly Address[] {
  const preferred = addresses.filter(({ family }) => family === addresses[0]?.family)
  const others = addresses.filter((address) => !preferred.includes(address))
  return addresses.flatMap((_, index) => [preferred[index] ?? [], others[index] ?? []].flat())
}
