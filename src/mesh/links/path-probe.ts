/**
 * Discovers the path MTU between two members. The kernel learns it from routers that report the
 * packets they drop, but many routers stay silent. The other member is therefore asked to send a
 * datagram that must not be fragmented and, if that does not arrive, smaller datagrams. Only a few
 * sizes are tried, because low-bandwidth links are probed most often.
 *
 * The `mesh.packet` request asks the peer to send a datagram of a given size to a given port. The
 * datagram only ever goes to the address at the other end of the link. The response gives the
 * datagram's actual size, which never exceeds the MTU of the sender's interface.
 */
import { createSocket, type Socket } from 'node:dgram'
import { isIPv6 } from 'node:net'
import * as z from 'zod'
import { delay, type Clock } from '../../base/clock.ts'
import { isSwarmError, preconditionError } from '../../base/errors.ts'
import type { MeshHost } from '../mesh.ts'
import { meshMethod } from '../../base/mesh-method.ts'

/** IPv6's minimum MTU and Ethernet's MTU. Both include the IP header. */
const MIN_MTU_BYTES = 1280
const ETHERNET_BYTES = 1500
/** Common MTUs between those two, typical of tunnels and PPPoE. */
const COMMON_MTU_BYTES = [1400, 1420, 1450, 1480, 1492]
const PACKET_BYTES_MAX = 65_535
/** Attempts per size, because a packet can be lost for reasons other than its size. */
const ATTEMPTS = 2
/** How long to wait for a datagram that arrives after the response. */
const DATAGRAM_GRACE_MS = 150
const PROBE_TIMEOUT_MS = 10_000
/** Combined size of the IP and UDP headers. */
const HEADER_BYTES = { ipv4: 28, ipv6: 48 } as const
const PORT_MAX = 65_535

const METHOD = meshMethod({
  name: 'mesh.packet',
  callers: 'members',
  request: () => z.object({ port: z.int().min(1).max(PORT_MAX), bytes: z.int() }),
  response: () => z.int(),
})

type ProbeMesh = Pick<MeshHost, 'handle' | 'peer' | 'request' | 'measure'>

/** Registers the handler that sends probe packets to members on request. */
export function servePathProbes(mesh: ProbeMesh): void {
  mesh.handle(METHOD, async ({ port, bytes: wantedBytes }, nodeId) => {
    const address = addressOf(mesh, nodeId)
    if (address === undefined) {
      throw preconditionError('path probe: no direct link to the requesting node')
    }
    const maxBytes = mesh.measure(nodeId)?.packetBytes ?? ETHERNET_BYTES
    const bytes = Math.min(maxBytes, Math.max(MIN_MTU_BYTES, wantedBytes))
    await using socket = await openSocket(address)
    // A packet that the kernel rejects simply counts as lost.
    await new Promise((resolve) => {
      socket.udp.send(Buffer.alloc(bytes - headerBytes(address)), port, address, resolve)
    })
    return bytes
  })
}

/**
 * Returns the size of the largest packet that arrives from a member, including the IP header.
 * Returns undefined if none arrives because the link is not direct, UDP is blocked or the member
 * runs an older release.
 */
export async function probePath(
  mesh: ProbeMesh,
  clock: Clock,
  nodeId: string,
): Promise<number | undefined> {
  const address = addressOf(mesh, nodeId)
  if (address === undefined) return undefined
  await using socket = await openSocket(address)
  let receivedBytes = 0
  socket.udp.on('message', (content, sender) => {
    if (sender.address === address) receivedBytes = content.length + headerBytes(address)
  })
  const { port } = socket.udp.address()
  /** Requests a packet of `bytes` and returns the size that arrived, or undefined if none did. */
  const probe = async (bytes: number): Promise<number | undefined> => {
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      const sent = await mesh.request(
        nodeId,
        METHOD,
        { port, bytes },
        { timeoutMs: PROBE_TIMEOUT_MS },
      )
      if (receivedBytes !== sent) await delay(clock, DATAGRAM_GRACE_MS)
      if (receivedBytes === sent) return receivedBytes
    }
    return undefined
  }
  try {
    return (await probe(PACKET_BYTES_MAX)) ?? (await findLargest(probe))
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return undefined
  }
}

async function findLargest(
  probe: (bytes: number) => Promise<number | undefined>,
): Promise<number | undefined> {
  let largest = await probe(MIN_MTU_BYTES)
  if (largest === undefined) return undefined
  for (const bytes of [...COMMON_MTU_BYTES, ETHERNET_BYTES]) {
    const found = await probe(bytes)
    if (found === undefined) return largest
    largest = found
  }
  return largest
}

function addressOf(mesh: ProbeMesh, nodeId: string): string | undefined {
  const { address } = mesh.peer(nodeId) ?? {}
  return address?.replace(/^::ffff:(?=\d+\.)/, '')
}

function headerBytes(address: string): number {
  return isIPv6(address) ? HEADER_BYTES.ipv6 : HEADER_BYTES.ipv4
}

async function openSocket(address: string): Promise<{ readonly udp: Socket } & AsyncDisposable> {
  const udp = createSocket(isIPv6(address) ? 'udp6' : 'udp4')
  await new Promise<void>((resolve, reject) => udp.once('error', reject).bind(0, resolve))
  // Errors only report that an earlier packet did not arrive. Later ones still may.
  udp.removeAllListeners('error').on('error', () => undefined)
  return {
    udp,
    [Symbol.asyncDispose]: () => new Promise<void>((resolve) => udp.close(() => resolve())),
  }
}
