/**
 * Keeps the rules, table and settings of `reply-plan.ts` in the kernel. A host without source
 * routing gets none of them.
 *
 * The plan depends only on the kernel's state. It therefore covers the swarm and the node-local
 * networks alike, all daemons on a host agree on it, and it is empty once no network is left.
 */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError } from '../../base/errors.ts'
import type { IpFamily } from '../../base/ip-block.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { Native } from '../../host/addon.ts'
import { UPLINK_TABLE } from '../../host/kernel-names.ts'
import type { HostSettings } from '../host-settings.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { decodeLink } from '../netlink/rtnetlink/link-reply.ts'
import { dumpLinks } from '../netlink/rtnetlink/link.ts'
import { RTM } from '../netlink/rtnetlink/route-layout.ts'
import { decodeAddress, dumpAddresses } from '../netlink/rtnetlink/route.ts'
import { deleteRule, newRule, type Rule } from '../netlink/rtnetlink/rule.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { KernelRules } from '../nft/kernel-rules.ts'
import { listAllRules } from '../plane/routes.ts'
import type { KernelRepairs, RepairWatch } from '../repair/kernel-repairs.ts'
import { isCopy, isForeignMarkRule, isSourceRule, planReplies, replyRules } from './reply-plan.ts'
import type { HostAddress, ReplyPlan } from './reply-plan.ts'

const RULE_MESSAGES: readonly number[] = [RTM.newRule, RTM.deleteRule]
const DEVICE_MESSAGES: readonly number[] = [RTM.newAddress, RTM.deleteAddress, RTM.newSettings]

interface UplinkComponents {
  readonly native: Native
  readonly settings: HostSettings
  readonly repairs: KernelRepairs
}

export class UplinkReplies {
  readonly #components: UplinkComponents
  readonly #netns: string | undefined
  readonly #queue = new SerialQueue()
  /** The plans that were last applied. */
  readonly #plans = new Map<IpFamily, ReplyPlan>()
  #hasSourceRules = false
  #watch: Promise<RepairWatch> | undefined

  constructor(components: UplinkComponents, netns?: string) {
    this.#components = components
    this.#netns = netns
  }

  /** Follows the host's rules and addresses from now on. Only the first call has an effect. */
  async watch(): Promise<void> {
    if (this.#watch !== undefined) return
    this.#watch = this.#components.repairs.watch(
      { subject: 'the rules for replies on other uplinks', repair: () => this.ensure() },
      {
        sockets: {},
        isAffectedBy: (event) => event.type === 'table' && event.name === UPLINK_TABLE,
        isAffectedByRouting: (type) =>
          RULE_MESSAGES.includes(type) || (this.#hasSourceRules && DEVICE_MESSAGES.includes(type)),
      },
    )
    await this.recheck()
  }

  /** Schedules a check, if the host is being watched. */
  async recheck(): Promise<void> {
    const watch = await this.#watch
    watch?.request()
  }

  /**
   * Applies the current plan, and returns whether another program had undone it.
   * @throws NetlinkError, UNAVAILABLE, RUNTIME_FAILED, STORAGE_FULL
   */
  ensure(): Promise<boolean> {
    return this.#queue.run(async () => {
      await using route = await this.#open('route')
      const ipv4 = await listAllRules(route, 'ipv4')
      const ipv6 = await listAllRules(route, 'ipv6')
      this.#hasSourceRules = [...ipv4, ...ipv6].some(isSourceRule)
      const addresses = this.#hasSourceRules ? await listAddresses(route) : []
      const wasUndone = [
        await this.#apply(route, 'ipv4', { rules: ipv4, plan: planReplies(ipv4, addresses) }),
        await this.#apply(route, 'ipv6', { rules: ipv6, plan: planReplies(ipv6, addresses) }),
      ]
      return wasUndone.includes(true)
    })
  }

  async #apply(
    route: NetlinkSocket,
    family: IpFamily,
    { rules, plan }: { readonly rules: readonly Rule[]; readonly plan: ReplyPlan },
  ): Promise<boolean> {
    const before = this.#plans.get(family)
    const isUsed = plan.copies.length > 0 || rules.some(isCopy) || (before?.copies.length ?? 0) > 0
    // The table comes first, so that a kernel that cannot load it gets no copies.
    const wasLoaded = await this.#ensureTable(family, plan)
    const wereCopied = await ensureCopies(route, rules, plan.copies)
    if (isUsed && family === 'ipv4') await this.#ensurePathFilter(route, rules, plan)
    this.#plans.set(family, plan)
    return (wasLoaded || wereCopied) && isDeepStrictEqual(before, plan)
  }

  /** Returns whether the table had to be loaded. */
  async #ensureTable(family: IpFamily, plan: ReplyPlan): Promise<boolean> {
    const isNeeded = plan.uplinks.length > 0
    try {
      await using socket = await this.#open('netfilter')
      const rules = replyRules(family, plan)
      const kernel = new KernelRules({ socket, netns: this.#netns }, rules)
      if (!isNeeded && (await kernel.tableExists())) await kernel.remove()
      if (!isNeeded || (await kernel.areCurrent())) return false
      await kernel.load(rules.script(() => ''))
      return true
    } catch (error) {
      // A process that cannot use nftables has no table to remove.
      if (isNeeded || !isNetlinkError(error, 'EPERM', 'EPROTONOSUPPORT', 'EINVAL')) throw error
      return false
    }
  }

  /**
   * A strict reverse path filter looks up the route of a request's reply, but ignores the mark
   * without `src_valid_mark`. That setting would also apply to other programs' marks.
   */
  async #ensurePathFilter(
    route: NetlinkSocket,
    rules: readonly Rule[],
    plan: ReplyPlan,
  ): Promise<void> {
    const { settings } = this.#components
    const uplinks = rules.some(isForeignMarkRule) ? [] : plan.uplinks.map(({ link }) => link)
    const filterOf = async (device: string): Promise<number> =>
      Number(await settings.read(`net/ipv4/conf/${device}/rp_filter`))
    for (const { index, name } of (await route.dump(dumpLinks())).map(decodeLink)) {
      const isStrict =
        uplinks.includes(index) && Math.max(await filterOf('all'), await filterOf(name)) === 1
      const setting = `net/ipv4/conf/${name}/src_valid_mark`
      await (isStrict ? settings.set(setting, '1') : settings.restoreSetting(setting))
    }
  }

  #open(protocol: 'route' | 'netfilter'): Promise<NetlinkSocket> {
    return NetlinkSocket.open(this.#components.native, { protocol, netns: this.#netns })
  }
}

async function listAddresses(route: NetlinkSocket): Promise<HostAddress[]> {
  const addresses = (await route.dump(dumpAddresses())).map(decodeAddress)
  return addresses.map(({ link, prefix }) => ({ link, address: prefix.split('/')[0] ?? '' }))
}

/**
 * Replaces the copies if they differ, and returns whether they did. `ip rule del priority N`
 * deletes the first match, so the copies must also follow the host's rules of the same priority.
 */
async function ensureCopies(
  route: NetlinkSocket,
  rules: readonly Rule[],
  expected: readonly Rule[],
): Promise<boolean> {
  const current = rules.filter(isCopy)
  const isInOrder = current.every((copy) => {
    const later = rules.slice(rules.indexOf(copy))
    return !later.some((rule) => rule.priority === copy.priority && isSourceRule(rule))
  })
  const areEqual = isDeepStrictEqual(current, expected)
  if (areEqual && isInOrder) return false
  const failures = await route.batch([...current.map(deleteRule), ...expected.map(newRule)])
  // Another daemon may be making the same change.
  const failure = failures.find(({ error }) => !isNetlinkError(error, 'EEXIST', 'ENOENT'))
  if (failure !== undefined) throw new SwarmError('UNAVAILABLE', failure.error.message)
  return !areEqual
}
