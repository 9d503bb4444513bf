/**
 * Loads and runs the enforcement of network rules while the policy has any, and keeps tasks from
 * starting before their rules are in the kernel.
 */
import type { TaskHook } from '../../agent/task-hooks.ts'
import type { Timer } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { DataPlane } from '../../network/plane/plane.ts'
import type {
  PolicyComponents,
  PolicyReconciler,
  RuleCount,
} from '../../network/policy/policy-reconciler.ts'
import { FAILURE_RETRY_MS } from '../../network/store-follower.ts'
import { enforcedRule, networkRules } from '../../policy/network/restrictions.ts'
import { taskWorkload } from '../../policy/workload.ts'
import type { Refusals } from '../../policy/refusals.ts'
import type { Executor } from '../../runtime/executor.ts'
import type { NetworkRule } from '../../store/tables/policy.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { HostKernel } from './host-kernel.ts'

interface NetworkPolicyComponents extends Omit<PolicyComponents, 'target' | 'layout'> {
  readonly plane: Pick<DataPlane, 'effective' | 'policyTables'>
}

export class NetworkPolicy {
  readonly #components: NetworkPolicyComponents
  readonly #nodeId: string
  readonly #queue = new SerialQueue()
  #reconciler: PolicyReconciler | undefined
  /** Whether tables may be left from rules that were removed, possibly while no daemon ran. */
  #mayHaveTables = true
  #removalProblems: readonly string[] = []
  #isStopped = false
  #unsubscribe: (() => void) | undefined
  #retryTimer: Timer | undefined

  constructor(components: NetworkPolicyComponents, { nodeId }: { readonly nodeId: string }) {
    this.#components = components
    this.#nodeId = nodeId
  }

  get problems(): readonly string[] {
    const problem = this.#reconciler?.problem
    return problem === undefined ? [] : [`network rules cannot be applied: ${problem}`]
  }

  /** Why the kernel still has rules that the policy no longer has. */
  get removalProblems(): readonly string[] {
    return this.#removalProblems
  }

  /** Call this only once this node's tasks are known. */
  start(): void {
    this.#unsubscribe = this.#components.store.onCommit((commit) => {
      const isRelevant =
        commit.type === 'restored' || commit.changes.some(({ table }) => table === 'policies')
      if (isRelevant) void this.#follow()
    })
    void this.#follow()
  }

  onPlaneApplied(): void {
    this.#reconciler?.onLayoutChanged()
  }

  /**
   * Resolves once the kernel has the rules for every task and container that this node knows about.
   * After a failure, an unrestricted workload may start only if there is no table from which its
   * address could inherit permissions.
   * @throws UNAVAILABLE
   */
  async ensure({ isRestricted }: { readonly isRestricted: boolean }): Promise<void> {
    const { store, plane } = this.#components
    if (networkRules(store).length === 0) return
    await this.settle()
    const [problem] = this.#isStopped ? ['network rules: this node is stopping'] : this.problems
    if (problem === undefined || (!isRestricted && !(await plane.policyTables.exist()))) return
    throw new SwarmError('UNAVAILABLE', problem)
  }

  /** Resolves after an attempt to apply the current policy. */
  async settle(): Promise<void> {
    await this.#follow()
    await this.#reconciler?.ensure()
  }

  /** Undoes the changes of other programs, and returns whether there were any. */
  async repair(): Promise<boolean> {
    return (await this.#reconciler?.repair()) ?? false
  }

  /** @throws NetlinkError */
  async counts(): Promise<readonly RuleCount[]> {
    return (await this.#reconciler?.counts()) ?? []
  }

  /** Stops following changes immediately, and leaves the tables in the kernel. */
  async stop(): Promise<void> {
    this.#isStopped = true
    this.#unsubscribe?.()
    this.#retryTimer?.cancel()
    await Promise.all([this.#reconciler?.stop(), this.#queue.settled()])
  }

  /** Starts or ends the enforcement, as the policy requires. */
  #follow(): Promise<void> {
    const { store } = this.#components
    return this.#queue.run(async () => {
      if (this.#isStopped) return
      await (networkRules(store).length > 0 ? this.#enable() : this.#disable())
      this.#components.onPass?.()
    })
  }

  async #enable(): Promise<void> {
    if (this.#reconciler !== undefined) return
    const { PolicyReconciler } = await import('../../network/policy/policy-reconciler.ts')
    if (this.#isStopped) return
    const { plane, ...shared } = this.#components
    const layout: PolicyComponents['layout'] = () => {
      if (plane.effective === undefined) return undefined
      const { subnet, gateway, insideRanges, virtualRanges, ipv6Prefix } = plane.effective
      return { subnet, gateway, insideRanges, virtualRanges, ...(ipv6Prefix && { ipv6Prefix }) }
    }
    const components = { ...shared, target: plane.policyTables.target, layout }
    this.#mayHaveTables = true
    this.#removalProblems = []
    this.#reconciler = new PolicyReconciler(components, { nodeId: this.#nodeId })
    this.#reconciler.start()
  }

  async #disable(): Promise<void> {
    const { store, plane, clock, log } = this.#components
    // A replica that is still empty says nothing about the policy.
    if (!this.#mayHaveTables || store.cluster() === undefined) return
    await this.#reconciler?.stop()
    this.#reconciler = undefined
    try {
      await plane.policyTables.remove()
      this.#mayHaveTables = false
      this.#removalProblems = []
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.warn({ err: error }, 'cannot remove the network rules')
      this.#removalProblems = [errorText(error)]
      this.#retryTimer?.cancel()
      if (!this.#isStopped)
        this.#retryTimer = clock.after(FAILURE_RETRY_MS, () => void this.#follow())
    }
  }
}

export function enforcesNetworkRules(kernel: HostKernel, builtin: Executor): boolean {
  return kernel.filtersTasks && builtin.hasNetwork
}

interface HookComponents {
  readonly store: StoreView
  readonly kernel: HostKernel
  readonly refusals: Refusals
  readonly runtimes: { readonly builtin: Executor }
  /** Returns undefined if this node has no data plane. */
  readonly policy: () => Pick<NetworkPolicy, 'ensure'> | undefined
}

/** Refuses a task whose rules this node cannot enforce, and delays others until it does. */
export function networkPolicyHook(components: HookComponents): TaskHook {
  const { store, kernel, runtimes, refusals, policy } = components
  const ruleFor = (task: Task): NetworkRule | undefined => {
    const rules = networkRules(store)
    return rules.length === 0 ? undefined : enforcedRule(rules, taskWorkload(store, task))
  }
  const assertEnforceable = async (task: Task, rule: NetworkRule): Promise<void> => {
    const { taskViolation } = await import('../../policy/network/violations.ts')
    const { builtin } = runtimes
    const node = {
      enforcesNetworkRules: policy() !== undefined && enforcesNetworkRules(kernel, builtin),
      balancer: { name: kernel.choice.driver, reason: kernel.choice.reason },
      executor: builtin,
    }
    const violation = taskViolation(store, rule, { task, node })
    if (violation === undefined) return
    refusals.record({ workload: taskWorkload(store, task), violations: [violation] })
    throw new SwarmError('PERMISSION_DENIED', `network rule "${rule.name}": ${violation.reason}`)
  }
  return {
    async admit({ task }) {
      const rule = ruleFor(task)
      if (rule !== undefined) await assertEnforceable(task, rule)
    },
    async complete(plan, { task }) {
      // The rule may have arrived while the image was being fetched.
      const rule = ruleFor(task)
      if (rule !== undefined) await assertEnforceable(task, rule)
      // Connecting the task waits for the rules too, but only a failure here is retried.
      const isRestricted = rule !== undefined
      if (isRestricted || plan.networking !== undefined) await policy()?.ensure({ isRestricted })
      return plan
    },
  }
}
