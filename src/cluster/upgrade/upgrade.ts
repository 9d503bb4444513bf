/**
 * `swarm upgrade`: makes the swarm use the newest format, even if some nodes cannot read it. Any
 * manager accepts the command, and the leader decides (`format-switch.ts`).
 */
import * as z from 'zod'
import type { SwarmUpgrade } from '../interfaces.ts'
import { invalidArgument, preconditionError, SwarmError } from '../../base/errors.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { parseRequester, type Origin } from '../../store/audit/audit-event.ts'
import type { Requester } from '../../identity/requester.ts'
import { LATEST_FORMAT, formatOf, releaseOf } from '../../store/format.ts'
import type { StoreView } from '../../store/view.ts'
import type { MemberFormats } from './member-formats.ts'
import { assertMayRaiseFormat } from './suspension.ts'
import { absentOr, meshMethod } from '../../base/mesh-method.ts'

/** The mesh method that asks the leader to raise the format. It returns the resulting index. */
const RAISE_METHOD = meshMethod({
  name: 'cluster.raiseFormat',
  callers: 'managers',
  request: () =>
    absentOr(z.object({ user: z.string(), command: z.string(), format: z.int() }).partial()),
  response: () => z.int(),
})

/**
 * The format assumed for requests from release 0.2.0, which does not specify a format and only
 * checks that the nodes can read format 2.
 */
const IMPLIED_FORMAT = 2

/** The parts of a member that an upgrade needs. */
interface UpgradingMember {
  readonly nodeId: string
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'request'>
  readonly raft: { readonly leader: string | undefined }
  readonly formats: Pick<MemberFormats, 'lacking' | 'linked'>
  /** Raises the format. This node must be the leader. */
  readonly raiseFormat: (format: number, origin?: Origin) => Promise<void>
}

/** Handles upgrade requests from other managers. */
export function serveUpgrades(
  { store, raiseFormat }: Pick<UpgradingMember, 'store' | 'raiseFormat'>,
  mesh: Pick<Mesh, 'handle'>,
): void {
  mesh.handle(RAISE_METHOD, async (body, from) => {
    const requester = parseRequester(body)
    await raiseFormat(requestedFormat(body?.format), requester && { ...requester, nodeId: from })
    return store.index
  })
}

function requestedFormat(format = IMPLIED_FORMAT): number {
  if (releaseOf(format) !== '') return format
  throw invalidArgument('swarm: the leader does not support the requested format')
}

/**
 * Raises the format. Without `force`, every node must be able to read it.
 * @throws FAILED_PRECONDITION, NO_LEADER, or the leader's error
 */
export async function upgradeSwarm(
  member: UpgradingMember,
  { force, requester }: { readonly force: boolean; readonly requester?: Requester | undefined },
): Promise<SwarmUpgrade> {
  const release = releaseOf(LATEST_FORMAT)
  const without = member.formats.lacking(LATEST_FORMAT)
  if (formatOf(member.store) >= LATEST_FORMAT) return { release, without: [] }
  assertMayRaiseFormat(member.store, { force })
  if (without.length > 0 && !force) {
    const message = `swarm: not every node runs Skein ${release} or later: ${without.join(', ')}`
    const advice = 'upgrade them first, or continue without them: --force'
    throw preconditionError(`${message}; ${advice}`)
  }
  const { leader } = member.raft
  if (leader === undefined)
    throw new SwarmError('NO_LEADER', 'the swarm has no leader at the moment')
  const { nodeId } = member
  if (leader === nodeId)
    await member.raiseFormat(LATEST_FORMAT, requester && { ...requester, nodeId })
  else await member.store.waitForIndex(await forwardToLeader(member, leader, requester))
  return { release, without }
}

async function forwardToLeader(
  { mesh, store, formats }: UpgradingMember,
  leader: string,
  requester: Requester | undefined,
): Promise<number> {
  // An older leader would only raise the format to the newest one it knows, and report success.
  if ((formats.linked(leader) ?? LATEST_FORMAT) < LATEST_FORMAT) {
    const name = store.get('nodes', leader)?.description.hostname ?? leader
    const message = `swarm: the leader, ${name}, runs an older release; upgrade that node first`
    throw preconditionError(message)
  }
  return await mesh.request(leader, RAISE_METHOD, { ...requester, format: LATEST_FORMAT })
}
