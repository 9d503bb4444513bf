/**
 * `swarm join`: prove the token to a manager, be admitted, and become a member. Everything before
 * the membership file is written can fail without a trace here; the manager may then keep a record
 * of a node that never came, which shows as down and is removed like any dead node.
 */
import type { JoinRequest } from '../../api/ports.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { deadline, within } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import { join } from '../../mesh/join/join-client.ts'
import { findManagers } from '../discovery/find-managers.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { LineMeasure } from '../../mesh/transport/tcp-options.ts'
import type { Admission } from './join-authority.ts'
import { JOIN_CATCH_UP_TIMEOUT_MS, JOIN_SLOW_LINK_TIMEOUT_MS } from '../limits.ts'
import type { SwarmMember } from '../member.ts'
import { writeMembership } from '../membership-file.ts'
import { membershipRecord, openMember, ownDetails } from './start.ts'
import type { Start } from './start.ts'

/** An answer takes so long only where a few kilobytes a second pass, or less. */
const THIN_RTT_MS = 1_000
const LOOK_MS = 1_000

/**
 * Joins the cluster of `request.token` through one of `request.remoteAddresses`; without any,
 * through a manager that answers on this machine's links.
 */
export async function joinCluster(start: Start, request: JoinRequest): Promise<SwarmMember> {
  const { remoteAddresses: named, token } = request
  const isSearch = named.length === 0
  const joined = await join(start.components, {
    privateKeySeed: start.key.seed,
    addresses: isSearch ? await managersNear(start, token) : named,
    areHints: isSearch,
    token,
    details: ownDetails(start, request.availability),
  })
  const admission = joined.admission as Admission
  if (admission.dataKey !== undefined) await start.keys.file.write(admission.dataKey)
  const manager = admission.members.find(({ peerId }) => peerId === joined.managerPeerId)
  // The manager may tell another address, which does not lead here: that of its side of a router.
  const isNews = manager !== undefined && !manager.addresses.includes(joined.address)
  const record = {
    ...membershipRecord(start, admission),
    ...(isNews ? { knownAddresses: { [manager.nodeId]: [joined.address] } } : {}),
  }
  await writeMembership(start.directory, record)
  return openMember(start, record, { bootstrap: false })
}

/** @throws INVALID_ARGUMENT, UNAVAILABLE */
async function managersNear(start: Start, token: string): Promise<readonly string[]> {
  const { components, addresses, key } = start
  if (components.search?.isOnLink !== true) {
    const why = 'this daemon does not look for any on its links (--discovery off)'
    throw new SwarmError('INVALID_ARGUMENT', `swarm join: needs the address of a manager: ${why}`)
  }
  const asker = { token, nodeId: key.nodeId, listenHost: addresses.listen.host }
  return await findManagers(components, asker)
}

/**
 * Waits until the replica knows this node, and a manager can decide; over a thin line that takes as
 * long as something comes. The join stands whether or not that happens. @throws TIMED_OUT
 */
export async function untilCaughtUp(member: SwarmMember, clock: Clock): Promise<void> {
  using longest = deadline(clock, JOIN_SLOW_LINK_TIMEOUT_MS, 'swarm join')
  using limit = deadline(clock, JOIN_CATCH_UP_TIMEOUT_MS, 'swarm join', longest.signal)
  const caughtUp = Promise.withResolvers<void>()
  const check = (): void => {
    limit.extend()
    if (isCaughtUp(member)) caughtUp.resolve()
  }
  const undo = [
    member.store.onCommit(check),
    member.raft.onConfiguration(check),
    onThinArrival(member.mesh, clock, limit.extend),
  ]
  check()
  try {
    await within(limit.signal, caughtUp.promise)
  } catch (cause) {
    throw new SwarmError(
      'TIMED_OUT',
      'Timeout was reached before node joined. The attempt to join the swarm will continue in ' +
        'the background. Use the "info" command to see the current swarm status of your node.',
      { cause },
    )
  } finally {
    for (const one of undo) one()
  }
}

/**
 * Calls `arrived` while bytes come over a line on which a message takes longer than people wait: it
 * is read, and says something, when all of it is there. Returns the undo.
 */
function onThinArrival(mesh: MeshHost, clock: Clock, arrived: () => void): () => void {
  let known = 0
  let timer: Timer | undefined
  const look = (): void => {
    const bytes = receivedBytes(mesh, ({ rttMs }) => rttMs >= THIN_RTT_MS)
    if (bytes > known) arrived()
    known = Math.max(known, bytes)
    timer = clock.after(LOOK_MS, look)
  }
  look()
  return () => timer?.cancel()
}

function receivedBytes(mesh: MeshHost, isCounted: (line: LineMeasure) => boolean): number {
  const lines = mesh.peers().flatMap(({ nodeId }) => mesh.measure(nodeId) ?? [])
  return lines.filter(isCounted).reduce((sum, { receivedBytes: bytes }) => sum + bytes, 0)
}

/** How far a join is, for people who wait for it over a thin line. */
export function joiningText(addresses: readonly string[], mesh: MeshHost | undefined): string {
  const asked = addresses.join(', ') || 'managers on the same link'
  if (mesh === undefined) return `joining: asks ${asked}`
  const bytes = receivedBytes(mesh, () => true)
  return `joining: admitted, and fetches what the swarm knows (${Math.ceil(bytes / 1000)} kB so far)`
}

function isCaughtUp(member: SwarmMember): boolean {
  const { role } = member
  if (role === undefined) return false
  if (role === 'worker') return true
  const servers = member.raft.configuration.servers
  return servers.some((one) => one.id === member.nodeId && one.suffrage === 'voter')
}
