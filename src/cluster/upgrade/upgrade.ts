/**
 * `swarm upgrade`: an operator makes the swarm use its newest format although some nodes cannot
 * read it. The leader decides (`format-switch.ts`); any manager may be asked.
 */
import type { SwarmUpgrade } from '../../api/ports.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Mesh } from '../../mesh/ports.ts'
import { askerIn } from '../../store/audit/audit-event.ts'
import type { Requester } from '../../identity/requester.ts'
import type { Origin } from '../../store/audit/audit-event.ts'
import { FORMAT_NEWEST, formatOf, releaseOf } from '../../store/format.ts'
import { isRecord } from '../../store/plain-value.ts'
import type { StoreView } from '../../store/view.ts'
import type { MemberFormats } from './member-formats.ts'

/** Name of the request to the leader; answered with the index at which it is done. */
const RAISE_METHOD = 'cluster.raiseFormat'

/** Release 0.2.0 names no format in that request, and has checked the nodes against its own. */
const FORMAT_UNNAMED = 2

/** A member, as far as this concerns it. */
interface Upgrader {
  readonly nodeId: string
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'request'>
  readonly raft: { readonly leader: string | undefined }
  readonly formats: Pick<MemberFormats, 'lacking' | 'linked'>
  /** Raises the format on this node, which leads. */
  readonly raiseFormat: (format: number, origin?: Origin) => Promise<void>
}

/** Answers other managers. */
export function serveUpgrades(
  { store, raiseFormat }: Pick<Upgrader, 'store' | 'raiseFormat'>,
  mesh: Pick<Mesh, 'handle'>,
): void {
  mesh.handle(RAISE_METHOD, async (body, from) => {
    if (store.get('nodes', from)?.spec.Role !== 'manager') {
      throw new SwarmError('PERMISSION_DENIED', `node ${from}: is not a manager`)
    }
    const asker = askerIn(body)
    await raiseFormat(requestedFormat(body), asker && { ...asker, nodeId: from })
    return store.index
  })
}

function requestedFormat(body: unknown): number {
  const format = (isRecord(body) ? body['format'] : undefined) ?? FORMAT_UNNAMED
  if (typeof format === 'number' && releaseOf(format) !== '') return format
  throw new SwarmError('INVALID_ARGUMENT', 'swarm: its leader does not know the requested format')
}

/**
 * Raises the format; without `force` only when every node can follow.
 * @throws FAILED_PRECONDITION, NO_LEADER, or what the leader throws
 */
export async function upgradeSwarm(
  member: Upgrader,
  { force, asker }: { readonly force: boolean; readonly asker?: Requester | undefined },
): Promise<SwarmUpgrade> {
  const release = releaseOf(FORMAT_NEWEST)
  const without = member.formats.lacking(FORMAT_NEWEST)
  if (formatOf(member.store) >= FORMAT_NEWEST) return { release, without: [] }
  if (without.length > 0 && !force) {
    const message = `swarm: not every node runs Skein ${release} or later: ${without.join(', ')}`
    const advice = 'upgrade them first, or continue without them: --force'
    throw new SwarmError('FAILED_PRECONDITION', `${message}; ${advice}`)
  }
  const { leader } = member.raft
  if (leader === undefined) throw new SwarmError('NO_LEADER', 'swarm: has no leader at the moment')
  const { nodeId } = member
  if (leader === nodeId) await member.raiseFormat(FORMAT_NEWEST, asker && { ...asker, nodeId })
  else await member.store.waitForIndex(await askLeader(member, leader, asker))
  return { release, without }
}

async function askLeader(
  { mesh, store, formats }: Upgrader,
  leader: string,
  asker: Requester | undefined,
): Promise<number> {
  // An older leader would report success for its own newest format.
  if ((formats.linked(leader) ?? FORMAT_NEWEST) < FORMAT_NEWEST) {
    const name = store.get('nodes', leader)?.description.hostname ?? leader
    const message = `swarm: its leader, ${name}, runs an older release; upgrade that node first`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  return Number(await mesh.request(leader, RAISE_METHOD, { ...asker, format: FORMAT_NEWEST }))
}
