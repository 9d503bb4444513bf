/**
 * Keeps the tables that enforce the policy's network rules in sync with the store and this node's
 * tasks. It runs only while there are such rules, and leaves the tables in place when it stops.
 */
import type { Timer } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { kernelNames, nftName, type KernelNames } from '../../host/kernel-names.ts'
import { networkRules, type Direction } from '../../policy/network/restrictions.ts'
import type { RuleMode } from '../../store/tables/policy.ts'
import type { StoreView } from '../../store/view.ts'
import { ChangeWatch } from '../netlink/change-watch.ts'
import type { NftTarget } from '../nft/kernel-rules.ts'
import type { OwnTasks } from '../own-tasks.ts'
import { StoreFollower } from '../store-follower.ts'
import type { Layout } from './address-elements.ts'
import { readCounters } from '../nft/counters.ts'
import { PolicyDerivation } from './policy-derivation.ts'
import { PolicyTable } from './policy-table.ts'
import { counterName, toKernelRules } from './ruleset.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Interval between checks for changes by other programs, in case an event was missed. */
const POLICY_VERIFY_MS = 60_000

/** This is normal at start-up. If it lasts, the data plane logs the cause. */
const NO_OVERLAY = 'the overlay is not set up'

const FAMILIES = ['ipv4', 'ipv6'] as const

/** The packets that a rule has refused on this node, or would have refused if it were enforced. */
export interface RuleCount {
  readonly rule: string
  readonly mode: RuleMode
  readonly direction: Direction
  readonly packets: number
}

export interface PolicyComponents extends ClockAndLog {
  readonly store: StoreView
  readonly ownTasks: OwnTasks
  readonly target: NftTarget
  /** Returns the ranges that the data plane uses, or undefined if it is not set up. */
  readonly layout: () => Layout | undefined
  /** Called after each attempt, which may have changed the problems. */
  readonly onPass?: () => void
}

export class PolicyReconciler {
  readonly #components: PolicyComponents
  readonly #names: KernelNames
  readonly #derivation: PolicyDerivation
  readonly #follower: StoreFollower
  readonly #tables: readonly [ipv4: PolicyTable, ipv6: PolicyTable]
  readonly #changes: ChangeWatch
  #verifyTimer: Timer | undefined
  #isVerifyDue = false
  /** The number of times that a table had been changed by another program. */
  #repairCount = 0
  #problem: string | undefined

  constructor(components: PolicyComponents, { nodeId }: { readonly nodeId: string }) {
    const { store, clock, ownTasks, target } = components
    const names = kernelNames(nodeId)
    const slices = new TimeSlices(clock)
    const own = new PolicyDerivation({ store, nodeId, slices, ownTasks: () => ownTasks.tasks() })
    this.#components = components
    this.#names = names
    this.#derivation = own
    this.#tables = [new PolicyTable(target, names, 'ipv4'), new PolicyTable(target, names, 'ipv6')]
    this.#changes = new ChangeWatch(target.socket)
    const pass = (): Promise<boolean> => this.#pass()
    this.#follower = new StoreFollower({ ...components, derivation: own, pass })
  }

  /** Why the last pass could not update the kernel, if it could not. */
  get problem(): string | undefined {
    return this.#problem
  }

  start(): void {
    this.#follower.start()
    this.#scheduleVerify()
  }

  onLayoutChanged(): void {
    this.#follower.markDirty()
  }

  /** Resolves after a pass that has seen the current state of the store and the tasks. */
  ensure(): Promise<void> {
    return this.#follower.ensure()
  }

  /** Undoes the changes of other programs, and returns whether there were any. */
  async repair(): Promise<boolean> {
    const before = this.#repairCount
    this.#isVerifyDue = true
    await this.#follower.ensure()
    return this.#repairCount > before
  }

  stop(): Promise<void> {
    this.#verifyTimer?.cancel()
    return this.#follower.stop()
  }

  /** @throws NetlinkError */
  async counts(): Promise<RuleCount[]> {
    const { store, target } = this.#components
    const name = this.#names.policyTable
    const tables = await Promise.all(
      FAMILIES.map((family) => readCounters(target.socket, { family, name })),
    )
    return toKernelRules(networkRules(store)).flatMap((rule) =>
      (['from', 'to'] as const).flatMap((direction) => {
        const counter = nftName(counterName(rule, direction))
        const found = tables.flatMap((counters) => counters.get(counter) ?? [])
        const packets = found.reduce((sum, count) => sum + count, 0)
        return found.length === 0 ? [] : [{ rule: rule.name, mode: rule.mode, direction, packets }]
      }),
    )
  }

  async #pass(): Promise<boolean> {
    const { log } = this.#components
    const before = this.#problem
    try {
      this.#problem = (await this.#maybeApply()) ? undefined : NO_OVERLAY
      if (this.#problem === undefined && (before ?? NO_OVERLAY) !== NO_OVERLAY)
        log.info({}, 'the network rules are applied again')
    } catch (error) {
      // A malformed record must not crash the agent, whose tasks are still running.
      this.#problem = errorText(error)
      if (this.#problem !== before) log.error({ err: error }, 'cannot apply the network rules')
    }
    if (this.#problem !== undefined) for (const table of this.#tables) table.reset()
    return this.#problem === undefined
  }

  async #maybeApply(): Promise<boolean> {
    const derived = await this.#derivation.derive()
    const layout = this.#components.layout()
    if (layout === undefined) return false
    if (this.#isVerifyDue) {
      this.#isVerifyDue = false
      if (await this.#changes.mayHaveChanged()) for (const table of this.#tables) table.forget()
    }
    const [ipv4, ipv6] = this.#tables
    if (await ipv4.apply(derived, layout)) this.#repairCount += 1
    // Without a prefix, the port guard drops all IPv6 packets of tasks.
    if (layout.ipv6Prefix === undefined) ipv6.reset()
    else if (await ipv6.apply(derived, layout)) this.#repairCount += 1
    return true
  }

  #scheduleVerify(): void {
    this.#verifyTimer = this.#components.clock.after(POLICY_VERIFY_MS, () => {
      this.#scheduleVerify()
      this.#isVerifyDue = true
      this.#follower.markDirty()
    })
  }
}
