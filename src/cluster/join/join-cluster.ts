/**
 * `swarm join`: authenticates to a manager with the token, is admitted, and starts the member. A
 * failure before the membership file is written leaves nothing on this node. The manager may then
 * keep a record for a node that never connected, which shows as down and can be removed like any
 * dead node.
 */
import type { JoinRequest } from '../interfaces.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { findManagers } from '../discovery/find-managers.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { TcpStats } from '../../mesh/transport/tcp-options.ts'
import { managerTokenRefused, type Admission } from './join-authority.ts'
import { JOIN_CATCH_UP_TIMEOUT_MS, JOIN_SLOW_LINK_TIMEOUT_MS } from '../limits.ts'
import type { SwarmMember } from '../member.ts'
import { writeMembership } from '../membership-file.ts'
import { membershipRecord, openMember, buildJoinDetails, type StartContext } from './start.ts'

/**
 * Round-trip time from which a link counts as slow. Round trips only take this long on links of a
 * few kilobytes per second or less.
 */
const SLOW_LINK_RTT_MS = 1_000
const POLL_INTERVAL_MS = 1_000

/** Controls a join that no user has requested. Such a join never makes the node a manager. */
export interface UnattendedJoin {
  /** Cancels the join, unless the node has already been admitted. */
  readonly signal: AbortSignal
  readonly onAdmitted: () => void
}

/**
 * Joins the cluster of `request.token` through one of `request.remoteAddresses`. If there are none,
 * it uses a manager that it discovers on the local networks.
 */
export async function joinCluster(
  start: StartContext,
  request: JoinRequest,
  unattended?: UnattendedJoin,
): Promise<SwarmMember> {
  const { join } = await import('../../mesh/join/join-client.ts')
  const { remoteAddresses, token } = request
  const usesDiscovery = remoteAddresses.length === 0
  const joined = await join(start.components, {
    privateKeySeed: start.key.seed,
    addresses: usesDiscovery ? await discoverManagers(start, token) : remoteAddresses,
    areHints: usesDiscovery,
    token,
    details: {
      ...buildJoinDetails(start, request.availability),
      ...(unattended && { isWorkerOnly: true }),
    },
    ...withoutUndefined({ signal: unattended?.signal }),
  })
  const admission = joined.admission as Admission
  // Managers of release 0.3.0 and earlier ignore `isWorkerOnly`.
  if (unattended !== undefined && admission.role === 'manager') throw managerTokenRefused()
  unattended?.onAdmitted()
  if (admission.dataKey !== undefined) await start.keys.file.write(admission.dataKey)
  const manager = admission.members.find(({ peerId }) => peerId === joined.managerPeerId)
  // Save the address that was used for the join if the manager does not advertise it. A manager
  // behind a NAT router may advertise an address that this node cannot reach.
  const isUnlisted = manager !== undefined && !manager.addresses.includes(joined.address)
  const record = {
    ...membershipRecord(start, admission),
    ...(isUnlisted ? { knownAddresses: { [manager.nodeId]: [joined.address] } } : {}),
  }
  await writeMembership(start.directory, record)
  return openMember(start, record, { bootstrap: false })
}

/** @throws INVALID_ARGUMENT, UNAVAILABLE */
async function discoverManagers(start: StartContext, token: string): Promise<readonly string[]> {
  const { components, addresses, key } = start
  if (components.search?.isOnLink !== true) {
    const reason = 'discovery is disabled on this daemon (--discovery off)'
    throw invalidArgument(`swarm join: a manager address is required because ${reason}`)
  }
  const request = { token, nodeId: key.nodeId, listenHost: addresses.listen.host }
  return await findManagers(components, request)
}

/**
 * Waits until the replica contains this node and, for a manager, until it is a voter. On a slow
 * link the timeout is extended while data keeps arriving. The node stays joined even if this times
 * out. @throws TIMED_OUT
 */
export async function untilCaughtUp(member: SwarmMember, clock: Clock): Promise<void> {
  using overall = deadline(clock, JOIN_SLOW_LINK_TIMEOUT_MS, 'swarm join')
  using limit = deadline(clock, JOIN_CATCH_UP_TIMEOUT_MS, 'swarm join', overall.signal)
  const caughtUp = Promise.withResolvers<void>()
  const check = (): void => {
    limit.extend()
    if (isCaughtUp(member)) caughtUp.resolve()
  }
  const unsubscribers = [
    member.store.onCommit(check),
    member.raft.onConfiguration(check),
    onSlowLinkProgress(member.mesh, clock, limit.extend),
  ]
  check()
  try {
    await rejectOnAbort(limit.signal, caughtUp.promise)
  } catch (cause) {
    throw new SwarmError(
      'TIMED_OUT',
      'Timeout was reached before node joined. The attempt to join the swarm will continue in ' +
        'the background. Use the "info" command to see the current swarm status of your node.',
      { cause },
    )
  } finally {
    for (const unsubscribe of unsubscribers) unsubscribe()
  }
}

/**
 * Calls `onProgress` while bytes arrive on a slow link. On such a link, a single message can take
 * longer than the timeout and has no visible effect until it is complete. Returns a function that
 * stops polling.
 */
function onSlowLinkProgress(mesh: MeshHost, clock: Clock, onProgress: () => void): () => void {
  let lastBytes = 0
  let timer: Timer | undefined
  const poll = (): void => {
    const bytes = receivedBytes(mesh, ({ rttMs }) => rttMs >= SLOW_LINK_RTT_MS)
    if (bytes > lastBytes) onProgress()
    lastBytes = Math.max(lastBytes, bytes)
    timer = clock.after(POLL_INTERVAL_MS, poll)
  }
  poll()
  return () => timer?.cancel()
}

function receivedBytes(mesh: MeshHost, isCounted: (link: TcpStats) => boolean): number {
  const links = mesh.peers().flatMap(({ nodeId }) => mesh.measure(nodeId) ?? [])
  return links.filter(isCounted).reduce((sum, { receivedBytes: bytes }) => sum + bytes, 0)
}

/** Describes the progress of a join, for users who are waiting on a slow link. */
export function describeJoinProgress(
  addresses: readonly string[],
  mesh: MeshHost | undefined,
): string {
  const targets = addresses.join(', ') || 'managers on the local network'
  if (mesh === undefined) return `joining: contacting ${targets}`
  const bytes = receivedBytes(mesh, () => true)
  return `joining: admitted, fetching the swarm's state (${Math.ceil(bytes / 1000)} kB so far)`
}

function isCaughtUp(member: SwarmMember): boolean {
  const { role } = member
  if (role === undefined) return false
  if (role === 'worker') return true
  const servers = member.raft.configuration.servers
  return servers.some(({ id, suffrage }) => id === member.nodeId && suffrage === 'voter')
}
