/**
 * How large a packet may be on the way between two members. The kernel learns that from routers
 * that say what they drop; many say nothing. So the other member sends a datagram that no router
 * may cut up, and when it does not come, smaller ones: few, since thin lines are asked about most.
 *
 * - `mesh.packet` (request): send one of so many bytes to this port of mine. It goes to the address
 *   at the other end of the link alone. The answer says how many bytes it had: never more than the
 *   sender's own interface takes.
 */
import { createSocket } from 'node:dgram'
import type { Socket } from 'node:dgram'
import { isIPv6 } from 'node:net'
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { asFields, integer } from '../streams/control-message.ts'
import type { MeshHost } from '../mesh.ts'

const METHOD = 'mesh.packet'
/** IP's header included, as in an MTU: what IPv6 demands of every line, and Ethernet. */
const LEAST_BYTES = 1280
const ETHERNET_BYTES = 1500
/** What tunnels and PPPoE leave between these. */
const USUAL_BYTES = [1400, 1420, 1450, 1480, 1492]
const PACKET_BYTES_MAX = 65_535
/** A packet may be lost for another reason than its size. */
const TRIES = 2
/** For a datagram that is slower than the answer, which was sent after it. */
const LATE_MS = 150
const QUESTION_MS = 10_000
/** Headers of IP and UDP. */
const HEADER_BYTES = { ipv4: 28, ipv6: 48 } as const
const PORT_MAX = 65_535

type Parts = Pick<MeshHost, 'handle' | 'peers' | 'request' | 'measure'>

/** Sends packets to members that ask for them, from now on. */
export function servePathProbes(mesh: Parts): void {
  mesh.handle(METHOD, async (body, nodeId) => {
    const fields = asFields(body)
    const port = integer(fields, 'port')
    const address = addressOf(mesh, nodeId)
    if (address === undefined || port === 0 || port > PORT_MAX) {
      throw new SwarmError('FAILED_PRECONDITION', 'packet: there is no direct link to send it by')
    }
    const mostBytes = mesh.measure(nodeId)?.packetBytes ?? ETHERNET_BYTES
    const bytes = Math.min(mostBytes, Math.max(LEAST_BYTES, integer(fields, 'bytes')))
    await using socket = await openSocket(address)
    // What the kernel refuses does not pass.
    await new Promise((resolve) => {
      socket.udp.send(Buffer.alloc(bytes - headerBytesOf(address)), port, address, resolve)
    })
    return bytes
  })
}

/**
 * The largest packet that comes here from a member, in bytes with IP's header; undefined when none
 * comes: the link is not direct, UDP does not pass, or the member has an older release.
 */
export async function probePath(
  mesh: Parts,
  clock: Clock,
  nodeId: string,
): Promise<number | undefined> {
  const address = addressOf(mesh, nodeId)
  if (address === undefined) return undefined
  await using socket = await openSocket(address)
  let arrived = 0
  socket.udp.on('message', (content, sender) => {
    if (sender.address === address) arrived = content.length + headerBytesOf(address)
  })
  const { port } = socket.udp.address()
  /** What came when `bytes` were asked for; undefined: nothing. */
  const ask = async (bytes: number): Promise<number | undefined> => {
    for (let tries = 0; tries < TRIES; tries++) {
      const sent = await mesh.request(nodeId, METHOD, { port, bytes }, { timeoutMs: QUESTION_MS })
      if (arrived !== sent) await delay(clock, LATE_MS)
      if (arrived === sent) return arrived
    }
    return undefined
  }
  try {
    return (await ask(PACKET_BYTES_MAX)) ?? (await largestOf(ask))
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return undefined
  }
}

async function largestOf(
  ask: (bytes: number) => Promise<number | undefined>,
): Promise<number | undefined> {
  let largest = await ask(LEAST_BYTES)
  if (largest === undefined) return undefined
  for (const bytes of [...USUAL_BYTES, ETHERNET_BYTES]) {
    const found = await ask(bytes)
    if (found === undefined) return largest
    largest = found
  }
  return largest
}

function addressOf(mesh: Parts, nodeId: string): string | undefined {
  const { address } = mesh.peers().find((peer) => peer.nodeId === nodeId) ?? {}
  return address?.replace(/^::ffff:(?=\d+\.)/, '')
}

function headerBytesOf(address: string): number {
  return isIPv6(address) ? HEADER_BYTES.ipv6 : HEADER_BYTES.ipv4
}

async function openSocket(address: string): Promise<{ readonly udp: Socket } & AsyncDisposable> {
  const udp = createSocket(isIPv6(address) ? 'udp6' : 'udp4')
  await new Promise<void>((resolve, reject) => udp.once('error', reject).bind(0, resolve))
  // A message that an earlier packet did not arrive; the next ones may.
  udp.removeAllListeners('error').on('error', () => undefined)
  return {
    udp,
    [Symbol.asyncDispose]: () => new Promise<void>((resolve) => udp.close(() => resolve())),
  }
}
