/**
 * Finds out which schedulers a kernel has, and picks substitutes for missing ones. Each scheduler
 * is a separate module, and kernels for embedded devices omit some. A substitute of the same kind
 * (address hashing, least connections or round robin) is preferred, and then any other.
 */
import { existsSync } from 'node:fs'
import type { Native } from '../../host/addon.ts'
import { resolveFamily } from '../netlink/generic/generic.ts'
import { deleteService, newService } from '../netlink/generic/ipvs.ts'
import { IPVS_FAMILY } from '../netlink/generic/ipvs-layout.ts'
import { fromNative, isNetlinkError } from '../netlink/netlink-error.ts'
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
 * The schedulers that IPVS must never load on demand. It would hold its global lock while their
 * modules wait for namespace clean-up to finish, and that clean-up takes the same lock. If any
 * network namespace is destroyed at that moment, the host's network cannot be configured again
 * until it reboots.
 */
const UNSAFE_ON_DEMAND: readonly string[] = ['lblc', 'lblcr']

/**
 * Returns the schedulers in `names` that the kernel lacks. Probing a scheduler loads its module.
 * @param socket a `generic` socket in a namespace that is not used for load balancing
 * @throws NetlinkError
 */
export async function missingSchedulers<Name extends string = Scheduler>(
  native: Native,
  socket: NetlinkSocket,
  names: readonly Name[] = SCHEDULERS as readonly string[] as readonly Name[],
): Promise<readonly Name[]> {
  const { id } = await resolveFamily(socket, IPVS_FAMILY)
  const key = { type: 'mark', mark: PROBE_MARK, family: 'ipv4' } as const
  const missing: Name[] = []
  for (const scheduler of names) {
    if (UNSAFE_ON_DEMAND.includes(scheduler) && !(await preload(native, scheduler))) {
      missing.push(scheduler)
      continue
    }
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

/** Loads one of `UNSAFE_ON_DEMAND` outside IPVS, and returns whether the kernel now has it. */
async function preload(native: Native, scheduler: string): Promise<boolean> {
  // Unlike an entry in /sys/module, this setting also exists if the scheduler is built in.
  const setting = `/proc/sys/net/ipv4/vs/${scheduler}_expiration`
  if (existsSync(setting)) return true
  try {
    await native.requestModule(`ip_vs_${scheduler}`)
  } catch (error) {
    throw fromNative(error, `load the IPVS scheduler ${scheduler}`)
  }
  return existsSync(setting)
}

/** Returns `desired` or a substitute, or undefined if the kernel has no scheduler at all. */
export function schedulerFor(
  desired: Scheduler,
  missing: readonly Scheduler[],
): Scheduler | undefined {
  const kind = KINDS.find((names) => names.includes(desired)) ?? []
  return [desired, ...kind, ...KINDS.flat()].find((name) => !missing.includes(name))
}
