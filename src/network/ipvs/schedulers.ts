/**
 * Finds out which schedulers a kernel has, and picks substitutes for missing ones. Each scheduler
 * is a separate module, and kernels for embedded devices omit some. A substitute of the same kind
 * (address hashing, least connections or round robin) is preferred, and then any other.
 */
import { resolveFamily } from '../netlink/generic/generic.ts'
import { deleteService, newService } from '../netlink/generic/ipvs.ts'
import { IPVS_FAMILY } from '../netlink/generic/ipvs-layout.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { SCHEDULERS } from '../../store/specs/service-labels.ts'
import type { Scheduler } from '../interfaces.ts'

/** Groups of similar schedulers, with the best first in each group. */
const KINDS: readonly (readonly Scheduler[])[] = [
  ['wrr', 'rr', 'ovf', 'fo'],
  ['wlc', 'lc', 'sed', 'nq', 'lblcr', 'lblc'],
  ['mh', 'sh', 'dh'],
]

/**
 * Firewall mark (fwmark) of the temporary IPVS services that are used to probe for schedulers.
 * These services are created in a private namespace.
 */
const PROBE_MARK = 1

/**
 * Returns the schedulers in `names` that the kernel lacks. Probing a scheduler loads its module.
 * @param socket a `generic` socket in a namespace that is not used for load balancing
 * @throws NetlinkError
 */
export async function missingSchedulers<Name extends string = Scheduler>(
  socket: NetlinkSocket,
  names: readonly Name[] = SCHEDULERS as readonly string[] as readonly Name[],
): Promise<readonly Name[]> {
  const { id } = await resolveFamily(socket, IPVS_FAMILY)
  const key = { type: 'mark', mark: PROBE_MARK, family: 'ipv4' } as const
  const missing: Name[] = []
  for (const scheduler of names) {
    const flags = { onePacket: false, schedulerFallback: false, schedulerPort: false }
    try {
      await socket.request(newService(id, { key, options: { scheduler, ...flags } }))
      await socket.request(deleteService(id, key))
    } catch (error) {
      if (!isNetlinkError(error, 'ENOENT')) throw error
      missing.push(scheduler)
    }
  }
  return missing
}

/** Returns `desired` or a substitute, or undefined if the kernel has no scheduler at all. */
export function schedulerFor(
  desired: Scheduler,
  missing: readonly Scheduler[],
): Scheduler | undefined {
  const kind = KINDS.find((names) => names.includes(desired)) ?? []
  return [desired, ...kind, ...KINDS.flat()].find((name) => !missing.includes(name))
}
