/**
 * Decides which of a node's tasks run in a user namespace, and knows whether the node can do that.
 * A remapped test task runs at start-up if remapping is the default, and otherwise before the first
 * task that asks for it.
 */
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import { RetryLoop, type BackoffOptions } from '../../base/retry-loop.ts'
import { isKernelAtLeast } from '../../host/kernel-version.ts'
import { truncateReportText } from '../../store/report-limits.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { isRemapped, isolationConflict, remapConflict } from '../../store/specs/user-namespace.ts'
import type { HostSharing } from '../../store/specs/user-namespace.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { isOnHostNetwork } from '../../store/tables/tasks.ts'
import type { Executor, TaskPlan } from '../executor.ts'
import { settingsOf } from '../oci/standalone-spec.ts'
import type { IdMapping } from '../shared/id-mapping.ts'
import { formatProbeError, runProbe } from '../shared/probe-run.ts'
import type { BaseComponents } from '../../base/components.ts'

const RETRY_BACKOFF: BackoffOptions = { backoffMinMs: 10_000, backoffMaxMs: 600_000 }

const OLD_KERNEL = 'idmapped image layers need Linux 5.19 or later'

interface RemappingComponents extends BaseComponents {
  readonly builtin: () => Executor
  readonly probeDirectory: string
  /** Called when the description changes. */
  readonly onChange: () => void
}

export class Remapping {
  /** Whether tasks are remapped unless they opt out. */
  readonly isDefault: boolean
  readonly #components: RemappingComponents
  readonly #setting: string
  /** Has a value once the test task has succeeded. */
  readonly #mapping = new Lazy(() => this.#runTestTask())
  readonly #retries: RetryLoop
  #problem = isKernelAtLeast(5, 19) ? undefined : OLD_KERNEL

  /** @param setting the value of `--userns-remap` */
  constructor(components: RemappingComponents, setting: string | undefined) {
    this.#components = components
    this.isDefault = setting !== undefined
    this.#setting = setting ?? 'default'
    this.#retries = new RetryLoop(components, RETRY_BACKOFF, {
      isNeeded: () => this.#problem !== undefined && this.#problem !== OLD_KERNEL,
      attempt: () => this.probe(),
    })
  }

  describe(): Pick<NodeDescription, 'remapsByDefault' | 'remapProblem'> {
    return {
      ...(this.isDefault ? { remapsByDefault: true } : {}),
      ...(this.#problem === undefined ? {} : { remapProblem: this.#problem }),
    }
  }

  /** Runs the test task unless it has succeeded. A failure shows in the description. */
  async probe(): Promise<void> {
    await Promise.allSettled([this.#mapping.get()])
  }

  /** @throws UNAVAILABLE if this node cannot remap tasks */
  mapping(): Promise<IdMapping> {
    return this.#mapping.get()
  }

  /** Returns the mapping for a task that must be remapped. @throws INVALID_ARGUMENT, UNAVAILABLE */
  require(spec: TaskSpec, access: HostSharing, { isolation }: Executor): Promise<IdMapping> {
    const conflict = remapConflict(spec, access) ?? isolationConflict(isolation)
    if (conflict === undefined) return this.mapping()
    return Promise.reject(new SwarmError('INVALID_ARGUMENT', conflict))
  }

  /** Adds the mapping to a plan that needs one. @throws INVALID_ARGUMENT, UNAVAILABLE */
  async apply(plan: TaskPlan, executor: Executor): Promise<TaskPlan> {
    const { task, local } = plan
    // A standalone container keeps the setting that applied when it was created.
    if (!isRemapped(task.spec, this.isDefault && local === undefined)) return plan
    const access = { ...settingsOf(plan), isOnHostNetwork: isOnHostNetwork(task) }
    return { ...plan, idMapping: await this.require(task.spec, access, executor) }
  }

  async close(): Promise<void> {
    this.#retries.stop()
    await this.#mapping.peek()
  }

  async #runTestTask(): Promise<IdMapping> {
    const { builtin, probeDirectory } = this.#components
    const executor = builtin()
    try {
      if (this.#problem === OLD_KERNEL) throw new SwarmError('UNAVAILABLE', OLD_KERNEL)
      if (executor.isolation !== 'container') {
        throw new SwarmError('UNAVAILABLE', 'neither crun nor runc works')
      }
      const { findIdMapping } = await import('../userns/subordinate-ids.ts')
      const idMapping = await findIdMapping(this.#setting)
      const remapped: Parameters<typeof runProbe>[0] = {
        prepare: (plan, options) => executor.prepare({ ...plan, idMapping }, options),
        start: (plan) => executor.start(plan),
        wait: (directory, options) => executor.wait(directory, options),
        remove: (directory) => executor.remove(directory),
      }
      await runProbe(remapped, this.#components, probeDirectory)
      this.#setProblem(undefined)
      return idMapping
    } catch (error) {
      // Without the test task's ID, the same failure does not cause another log entry.
      const problem = truncateReportText(formatProbeError(error).replaceAll(/[\da-z]{25}/g, 'ID'))
      this.#setProblem(problem)
      this.#retries.nudge()
      throw new SwarmError('UNAVAILABLE', `this node cannot use user namespaces: ${problem}`)
    }
  }

  #setProblem(problem: string | undefined): void {
    const { log, onChange } = this.#components
    if (problem === this.#problem) return
    this.#problem = problem
    if (problem === undefined) log.info({}, 'user namespaces are available')
    else log.warn({ problem }, 'user namespaces do not work')
    onChange()
  }
}
