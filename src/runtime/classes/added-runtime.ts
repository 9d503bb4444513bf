/**
 * One runtime besides the built-in one, and whether it works. A runtime that fails its test task is
 * tried again in the background, since containerd may simply have started after Skein.
 */
import { join } from 'node:path'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { writeJsonFile } from '../../base/json-file.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { truncateReportText } from '../../store/report-limits.ts'
import type { RuntimeReport } from '../../store/tables/nodes.ts'
import type { Executor, TaskPlan } from '../executor.ts'
import { formatProbeError, runProbe } from '../shared/probe-run.ts'
import { RUNTIME_FILE } from '../shared/task-cleanup.ts'
import type { RuntimeClass } from './runtime-class.ts'
import type { RuntimeDefinition } from './runtime-definition.ts'
import type { BaseComponents } from '../../base/components.ts'

/** The directory in the data directory that holds each runtime's test task. */
export const PROBES_DIRECTORY = 'runtimes'

const RETRY_MIN_MS = 2_000
/** The longest wait for a missing program or daemon, which is cheap to look for. */
const RETRY_ABSENT_MAX_MS = 120_000
/** The longest wait if the test task itself fails, which costs CPU time and disk writes. */
const RETRY_BROKEN_MAX_MS = 1_800_000

/** How long failing tasks cause no further test after the runtime has passed one. */
const TRUST_MS = 60_000

/** How long a stopping daemon waits for a test task. The next daemon removes what is left. */
const CLOSE_TIMEOUT_MS = 5_000

export interface AddedRuntimeComponents extends BaseComponents {
  readonly dataDirectory: string
  readonly open: (definition: RuntimeDefinition) => Promise<RuntimeClass>
  /** Removes a task directory, whichever runtime it belongs to. */
  readonly remove: (directory: string) => Promise<void>
  /** Called when the report changes. */
  readonly onChange: () => void
}

export class AddedRuntime {
  readonly definition: RuntimeDefinition
  readonly #components: AddedRuntimeComponents
  readonly #retries: RetryLoop
  readonly #backoff = { backoffMinMs: RETRY_MIN_MS, backoffMaxMs: RETRY_ABSENT_MAX_MS }
  #trustedUntilMs = -Infinity
  #report: RuntimeReport
  #opened: Promise<RuntimeClass> | undefined
  #class: RuntimeClass | undefined
  #probing: Promise<void> | undefined

  constructor(components: AddedRuntimeComponents, definition: RuntimeDefinition) {
    this.#components = components
    this.definition = definition
    this.#report = { name: definition.name, state: 'untried' }
    this.#retries = new RetryLoop(components, this.#backoff, {
      isNeeded: () => this.#report.state === 'failed',
      attempt: () => this.probe(),
    })
  }

  get report(): RuntimeReport {
    return this.#report
  }

  /** Returns the executor, whether or not it can start tasks. */
  async executor(): Promise<Executor> {
    return (await this.#open()).executor
  }

  /**
   * Returns the executor once it has run a test task.
   * @throws UNAVAILABLE if it cannot
   */
  async ready(): Promise<Executor> {
    if (this.#report.state !== 'ready') await this.probe()
    const { name, state, problem } = this.#report
    if (state === 'ready') return this.executor()
    throw new SwarmError('UNAVAILABLE', `runtime "${name}" does not work on this node: ${problem}`)
  }

  /** Records this runtime in the task's directory, and prepares the task. */
  async prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void> {
    await writeJsonFile(join(plan.directory, RUNTIME_FILE), this.definition)
    await (await this.executor()).prepare(plan, options)
  }

  /** Runs a test task and updates the report. Concurrent calls share one test. Never throws. */
  probe(): Promise<void> {
    this.#probing ??= this.#probe().finally(() => (this.#probing = undefined))
    return this.#probing
  }

  /** Tests the runtime after a task has failed to start, so that the scheduler can avoid it. */
  async recheck(error: unknown): Promise<void> {
    const { clock } = this.#components
    const isTrusted = clock.monotonicMs() < this.#trustedUntilMs
    if (isSwarmError(error, 'INVALID_ARGUMENT')) return
    if (isTrusted && !isSwarmError(error, 'UNAVAILABLE')) return
    await this.probe()
    if (this.#report.state === 'ready') this.#trustedUntilMs = clock.monotonicMs() + TRUST_MS
  }

  async close(): Promise<void> {
    const { clock, log } = this.#components
    this.#retries.stop()
    if (this.#probing !== undefined) {
      using timeout = deadline(clock, CLOSE_TIMEOUT_MS, 'test task')
      await rejectOnAbort(timeout.signal, this.#probing).catch(() => {
        log.warn({ runtime: this.definition.name }, 'abandoning a test task')
      })
    }
    this.#class?.close?.()
  }

  #open(): Promise<RuntimeClass> {
    this.#opened ??= this.#components.open(this.definition).then(
      (opened) => (this.#class = opened),
      (error: unknown) => {
        this.#opened = undefined
        throw error
      },
    )
    return this.#opened
  }

  async #probe(): Promise<void> {
    const { dataDirectory, remove } = this.#components
    const { name } = this.definition
    try {
      const { executor, probeProgram, problem } = await this.#open()
      if (problem !== undefined) {
        this.#opened = undefined
        throw problem
      }
      const probed: Parameters<typeof runProbe>[0] = {
        prepare: (plan, options) => this.prepare(plan, options),
        start: (plan) => executor.start(plan),
        wait: (directory, options) => executor.wait(directory, options),
        remove,
        enforcedLimits: executor.enforcedLimits,
      }
      await runProbe(
        probed,
        this.#components,
        join(dataDirectory, PROBES_DIRECTORY, name),
        probeProgram,
      )
      const canReload = executor.capabilities.reload !== undefined
      this.#setReport({ name, state: 'ready', isolation: executor.isolation, canReload })
    } catch (error) {
      // Without the test task's ID, the same failure does not cause another log entry.
      const problem = truncateReportText(formatProbeError(error).replaceAll(/[\da-z]{25}/g, 'ID'))
      const isAbsent = isSwarmError(error, 'UNAVAILABLE')
      this.#backoff.backoffMaxMs = isAbsent ? RETRY_ABSENT_MAX_MS : RETRY_BROKEN_MAX_MS
      const isNew = this.#report.state !== 'failed'
      this.#setReport({ name, state: 'failed', problem })
      if (isNew) this.#retries.nudge()
    }
  }

  #setReport(report: RuntimeReport): void {
    const { log, onChange } = this.#components
    const { name: runtime, state, problem } = report
    // Every change is logged and replicated, so a new timestamp or PID alone does not count.
    const [before, after] = [this.#report.problem, problem].map((text) =>
      text?.replaceAll(/\w*\d\w*/g, ''),
    )
    if (state === this.#report.state && before === after) return
    this.#report = report
    if (state === 'ready') log.info({ runtime }, 'runtime is available')
    else log.warn({ runtime, problem }, 'runtime does not work')
    onChange()
  }
}
