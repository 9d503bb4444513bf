/** Applies the admission rules to the tasks that are assigned to this node. */
import type { TaskWait } from '../../agent/task-hooks.ts'
import { backoffMs } from '../../base/backoff.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import { delay } from '../../base/clock.ts'
import type { RegistryCredentials } from '../../image/interfaces.ts'
import { admissionRules, type Admission } from '../../policy/admission/admitted-file.ts'
import { enforcedPaths, escapedMounts } from '../../policy/admission/node-mounts.ts'
import { nodeViolations } from '../../policy/admission/node-violations.ts'
import type { Candidate, NodeSources } from '../../policy/admission/node-violations.ts'
import { isRefused, refusal } from '../../policy/admission/outcome.ts'
import { traitViolations } from '../../policy/admission/rules.ts'
import { taskTraits, type TaskSettings } from '../../policy/admission/task-traits.ts'
import type { Refusals } from '../../policy/refusals.ts'
import { taskWorkload, type Violation } from '../../policy/workload.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import {
  RESTART_DELAY_DEFAULT_NS,
  restartDelayNs,
  shouldRestart,
} from '../../store/specs/restart-policy.ts'
import { isRemapped } from '../../store/specs/user-namespace.ts'
import type { AdmissionRules } from '../../store/tables/policy.ts'
import { isOnHostNetwork, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Beyond this many refused services, the oldest one gets another refusal without a delay. */
const REFUSED_SERVICES_MAX = 1_000

const SEARCH_BACKOFF = { minMs: 2_000, maxMs: 30_000 }
/** After this time, a task that waits for a signature is rejected, so that it can move. */
const SEARCH_LIMIT_MS = 5 * 60_000

export interface TaskCheckComponents extends ClockAndLog, NodeSources {
  readonly store: StoreView
  readonly runtimes: { readonly remapping: Pick<Runtimes['remapping'], 'isDefault'> }
  readonly refusals: Refusals
  readonly credentialsOf: (task: Task) => RegistryCredentials | undefined
}

export class TaskChecks {
  readonly #components: TaskCheckComponents
  /** The spec version that was last refused, by service ID. */
  readonly #refused = new BoundedMap<string, number>(REFUSED_SERVICES_MAX)

  constructor(components: TaskCheckComponents) {
    this.#components = components
  }

  /** Checks what is known before the image is fetched. @throws PERMISSION_DENIED */
  async checkTemplate(rules: AdmissionRules, task: Task, signal: AbortSignal): Promise<void> {
    // Mounts are left for later, because their templates have not been expanded yet.
    const { Mounts: _mounts, ...ContainerSpec } = task.spec.ContainerSpec
    const traits = taskTraits({ ...settingsOf(task), spec: { ...task.spec, ContainerSpec } })
    const violations = traitViolations(rules, taskWorkload(this.#components.store, task), traits)
    if (isRefused(violations)) await this.#refuse(task, violations, signal)
  }

  /**
   * Returns the paths that the task's mounts must stay in from now on. A task that was admitted
   * `earlier` is checked again only if its mounts have left such paths.
   * @throws PERMISSION_DENIED
   */
  async checkPlan(
    rules: AdmissionRules,
    { task, image }: Pick<TaskPlan, 'task' | 'image'>,
    { earlier, ...wait }: TaskWait & { readonly earlier: Admission | undefined },
  ): Promise<Admission['allowedPaths']> {
    const { store, volumes, runtimes, log } = this.#components
    const workload = taskWorkload(store, task)
    const allowedNow = enforcedPaths(rules, workload)
    if (earlier !== undefined) {
      const allowed = earlier.allowedPaths ?? allowedNow
      const mounting = { workload, mounts: task.spec.ContainerSpec.Mounts }
      const escaped = allowed === undefined ? [] : await escapedMounts(volumes, allowed, mounting)
      if (escaped.length === 0) return allowed
      if (earlier.allowedPaths === undefined) return undefined
    }
    const isInNamespace = isRemapped(task.spec, runtimes.remapping.isDefault)
    const candidate = { ...settingsOf(task), workload, image, isRemapped: isInNamespace }
    const violations = await this.#findViolations(task, candidate, wait)
    if (isRefused(violations)) await this.#refuse(task, violations, wait.signal)
    if (violations.length > 0) {
      log.warn({ service: task.serviceName, violations }, 'a task violates the policy')
    }
    return enforcedPaths(admissionRules(store) ?? {}, workload)
  }

  /**
   * Waits while the only obstacle is a signature that an unreachable node or registry may have. A
   * task that would not be replaced waits without a time limit.
   */
  async #findViolations(
    task: Task,
    candidate: Candidate,
    { signal, onWaiting }: TaskWait,
  ): Promise<Violation[]> {
    const { store, clock, credentialsOf } = this.#components
    const limitMs = clock.monotonicMs() + (shouldRestart(task) ? SEARCH_LIMIT_MS : Infinity)
    for (let attempt = 0; ; attempt += 1) {
      const rules = admissionRules(store) ?? {}
      const violations = await nodeViolations(this.#components, rules, candidate, {
        acceptsSuperseded: true,
        credentials: credentialsOf(task),
        lookup: task.spec.ImageLookup ?? 'legacy',
        isRepeated: true,
        signal,
      })
      const [only, ...others] = violations.filter(({ mode }) => mode === 'enforce')
      const shouldWait = only?.isInconclusive === true && others.length === 0
      if (!shouldWait || clock.monotonicMs() >= limitMs) return violations
      await onWaiting(`waiting for a signature: ${only.reason}`)
      await delay(clock, backoffMs(attempt, SEARCH_BACKOFF), signal)
    }
  }

  /**
   * The leader replaces a rejected task after its restart delay, which may be zero. A repeated
   * refusal therefore waits for the rest of the default delay.
   */
  async #refuse(task: Task, violations: Violation[], signal: AbortSignal): Promise<never> {
    const { store, clock, refusals } = this.#components
    const workload = taskWorkload(store, task)
    const waitNs = RESTART_DELAY_DEFAULT_NS - restartDelayNs(task.spec.RestartPolicy)
    if (this.#refused.get(task.serviceId) === task.specVersion && waitNs > 0) {
      await delay(clock, waitNs / NS_PER_MS, signal)
    }
    this.#refused.set(task.serviceId, task.specVersion)
    refusals.record({ workload, violations })
    throw refusal(workload, violations)
  }
}

function settingsOf(task: Task): TaskSettings {
  return { kind: 'service', spec: task.spec, isOnHostNetwork: isOnHostNetwork(task) }
}
