/** Connects the admission rules to the agent. The checks are loaded when there is a rule. */
import type { TaskHook, TaskWait } from '../../agent/task-hooks.ts'
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import { admissionRules } from '../../policy/admission/admitted-file.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import type { Loops } from '../../store/loops/loop.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { AdmittedTasks } from './admitted-tasks.ts'
import type { TaskCheckComponents, TaskChecks } from './task-checks.ts'

export class AdmissionHook implements TaskHook {
  readonly #components: TaskCheckComponents
  readonly #store: TaskCheckComponents['store']
  readonly #admitted: AdmittedTasks
  readonly #checks: Lazy<TaskChecks>

  constructor(components: TaskCheckComponents & { readonly loops: Loops }, dataDirectory: string) {
    this.#components = components
    this.#store = components.store
    this.#admitted = new AdmittedTasks(components, dataDirectory)
    this.#checks = new Lazy(async () => {
      const { TaskChecks } = await import('./task-checks.ts')
      return new TaskChecks(components)
    })
  }

  recover(records: readonly TaskRecord[]): Promise<void> {
    return this.#admitted.open(records)
  }

  close(): Promise<void> {
    return this.#admitted.close()
  }

  async admit(record: TaskRecord, signal: AbortSignal): Promise<void> {
    const rules = admissionRules(this.#store)
    if (rules === undefined) return
    this.#admitted.addRecord(record)
    if (this.#admitted.find(record.task) !== undefined) return
    await (await this.#checks.get()).checkTemplate(rules, record.task, signal)
  }

  async complete(
    plan: TaskPlan,
    { task }: TaskRecord,
    signal: AbortSignal,
    onWaiting: TaskWait['onWaiting'],
  ): Promise<TaskPlan> {
    const rules = admissionRules(this.#store)
    const { digest } = plan.image
    const earlier = rules && this.#admitted.find(task, digest)
    const allowedPaths =
      rules &&
      (await (await this.#checks.get()).checkPlan(rules, plan, { earlier, signal, onWaiting }))
    await this.#admitted.add(task, { digest, allowedPaths })
    return plan
  }

  /**
   * Judges a task as `admit` and `complete` do, with `prepare` in between, but records nothing and
   * does not wait for a signature.
   * @throws PERMISSION_DENIED, UNAVAILABLE, or the errors of `prepare`
   */
  async tryOut(
    task: Task,
    signal: AbortSignal,
    prepare: () => Promise<Pick<TaskPlan, 'task' | 'image'>>,
  ): Promise<void> {
    const rules = admissionRules(this.#store)
    if (rules === undefined) return void (await prepare())
    const { TaskChecks } = await import('./task-checks.ts')
    const checks = new TaskChecks({ ...this.#components, refusals: { record() {} } })
    if (this.#admitted.find(task) === undefined) await checks.checkTemplate(rules, task, signal)
    const plan = await prepare()
    await checks.checkPlan(rules, plan, {
      earlier: this.#admitted.find(task, plan.image.digest),
      signal,
      onWaiting: (reason) => Promise.reject(new SwarmError('UNAVAILABLE', reason)),
    })
  }
}
