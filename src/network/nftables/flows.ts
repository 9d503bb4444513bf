/**
 * Ends connections to removed backends by deleting their conntrack entries, so that the client's
 * next packet is balanced again. A UDP packet then goes to another backend. A TCP packet gets a
 * reset, either from its new backend or from this node. An unanswered connection starts over,
 * because the retransmitted first packet goes to another backend. Connections through other
 * frontends and directly to the task's address are left alone.
 */
import { PROTOCOL_NUMBER } from '../netlink/generic/ipvs-layout.ts'
import { deleteConnections, isAnswered } from '../netlink/netfilter/conntrack.ts'
import type { Connection, ConnectionFilter } from '../netlink/netfilter/conntrack.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import type { AddressFamily } from '../interfaces.ts'
import type { FlushTarget } from './difference.ts'
import { frontendFamily } from './placement.ts'

/**
 * Maximum number of addresses to query one by one; with more, the whole conntrack table is read.
 * Each query walks the kernel's entire hash table, which takes 12 ms for 262,144 buckets, but does
 * not block this thread.
 */
const FILTERED_READS_MAX = 2

/**
 * Deletes the tracked connections to dropped targets and returns their number.
 * @throws NetlinkError
 */
export async function flushFlows(
  socket: NetlinkSocket,
  dropped: readonly FlushTarget[],
): Promise<number> {
  let count = 0
  const families = Map.groupBy(dropped, ({ frontend }) => frontendFamily(frontend))
  for (const [family, targets] of families) count += await flushFamily(socket, family, targets)
  return count
}

async function flushFamily(
  socket: NetlinkSocket,
  family: AddressFamily,
  dropped: readonly FlushTarget[],
): Promise<number> {
  const byAddress = Map.groupBy(dropped, ({ target }) => target.address)
  const isUnwanted = (connection: Connection): boolean =>
    (byAddress.get(connection.reply.source) ?? []).some((entry) =>
      matchesDroppedTarget(connection, entry),
    )
  const everything: ConnectionFilter = { family }
  const filters: readonly ConnectionFilter[] =
    byAddress.size > FILTERED_READS_MAX || family === 'ipv6'
      ? [everything]
      : [...byAddress.keys()].map((replySource) => ({ ...everything, replySource }))
  let count = 0
  for (const filter of filters) count += await deleteConnections(socket, filter, isUnwanted)
  return count
}

/**
 * Whether a connection arrived at the frontend, was forwarded to the dropped target, and must be
 * flushed.
 */
function matchesDroppedTarget(
  connection: Connection,
  { frontend, target, reason }: FlushTarget,
): boolean {
  const { original, reply, protocol } = connection
  if (reply.source !== target.address || !shouldFlush(connection, reason)) return false
  if (frontend.kind === 'vip') return original.destination === frontend.address
  const isViaFrontend =
    frontend.kind === 'bound'
      ? original.destination === frontend.address
      : original.destination !== target.address
  return (
    isViaFrontend &&
    protocol === PROTOCOL_NUMBER[frontend.protocol] &&
    original.destinationPort === frontend.port &&
    reply.sourcePort === target.port
  )
}

/** Whether a connection must be flushed for this reason; see {@link FlushTarget}. */
function shouldFlush(connection: Connection, reason: FlushTarget['reason']): boolean {
  switch (reason) {
    case 'removed':
      return true
    case 'draining':
      return connection.protocol === PROTOCOL_NUMBER.udp
    case 'lost':
      return connection.protocol === PROTOCOL_NUMBER.udp || !isAnswered(connection)
    default:
      return reason satisfies never
  }
}
