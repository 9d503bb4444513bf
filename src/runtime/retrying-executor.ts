/**
 * Keeps probing on a node where no executor works, so that the node recovers without a daemon
 * restart. The first probe may have failed because the machine was busy booting, or a runtime may
 * have been installed since. Until a probe succeeds, the node still manages tasks that an earlier
 * daemon started.
 */
import type { Clock } from '../base/clock.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { RetryLoop } from '../base/retry-loop.ts'
import type { BackoffOptions } from '../base/retry-loop.ts'
import type {
  CheckResult,
  Executor,
  TaskExit,
  TaskLimits,
  TaskPlan,
  TaskSecurity,
  ProcessState,
} from './executor.ts'

/** Backoff between probes. A probe takes about a second on a slow CPU. */
const PROBE_BACKOFF: BackoffOptions = { backoffMinMs: 60_000, backoffMaxMs: 600_000 }

/** Probes the host and returns the best executor that works. */
type ExecutorFactory = () => Promise<Executor>

interface Components {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/**
 * Returns an executor that delegates to the one returned by `choose`. It keeps calling `choose` in
 * the background until the result can run tasks.
 */
export async function openExecutor(
  components: Components,
  choose: ExecutorFactory,
  backoff: BackoffOptions = PROBE_BACKOFF,
): Promise<Executor & AsyncDisposable> {
  return new RetryingExecutor(components, { first: await choose(), choose, timers: backoff })
}

class RetryingExecutor implements Executor, AsyncDisposable {
  #delegate: Executor
  readonly #loop: RetryLoop

  constructor(
    components: Components,
    {
      first: firstExecutor,
      choose,
      timers: backoff,
    }: {
      readonly first: Executor
      readonly choose: ExecutorFactory
      readonly timers: BackoffOptions
    },
  ) {
    this.#delegate = firstExecutor
    this.#loop = new RetryLoop(components, backoff, {
      isNeeded: () => this.name === 'none',
      attempt: async () => {
        try {
          this.#delegate = await choose()
        } catch (error) {
          components.log.error({ err: error }, 'could not probe for an executor')
        }
        const { name, reason } = this.#delegate
        if (name !== 'none')
          components.log.info({ executor: name, reason }, 'executor is available')
      },
    })
    this.#loop.schedule(backoff.backoffMinMs)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#loop.stop()
    await this.#loop.settled()
  }

  get name(): string {
    return this.#delegate.name
  }

  get isolation(): string {
    return this.#delegate.isolation
  }

  get hasNetwork(): boolean {
    return this.#delegate.hasNetwork
  }

  get canReload(): boolean {
    return this.#delegate.canReload
  }

  get supportsLeases(): boolean {
    return this.#delegate.supportsLeases
  }

  get enforcedLimits(): Executor['enforcedLimits'] {
    return this.#delegate.enforcedLimits
  }

  get operations(): Executor['operations'] {
    return this.#delegate.operations
  }

  get reason(): string {
    return this.#delegate.reason
  }

  get needs(): Executor['needs'] {
    return this.#delegate.needs
  }

  prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void> {
    return this.#delegate.prepare(plan, options)
  }

  start(plan: TaskPlan): ReturnType<Executor['start']> {
    return this.#delegate.start(plan)
  }

  check(directory: string, options: Parameters<Executor['check']>[1]): Promise<CheckResult> {
    return this.#delegate.check(directory, options)
  }

  async updateLimits(directory: string, limits: TaskLimits): Promise<void> {
    await this.#delegate.updateLimits?.(directory, limits)
  }

  securityOf(plan: Pick<TaskPlan, 'task' | 'local'>): TaskSecurity | undefined {
    return this.#delegate.securityOf?.(plan)
  }

  inspect(directory: string): Promise<ProcessState> {
    return this.#delegate.inspect(directory)
  }

  wait(directory: string, options: { readonly signal: AbortSignal }): Promise<TaskExit> {
    return this.#delegate.wait(directory, options)
  }

  stop(directory: string, options: Parameters<Executor['stop']>[1]): Promise<void> {
    return this.#delegate.stop(directory, options)
  }

  release(directory: string): Promise<void> {
    return this.#delegate.release(directory)
  }

  remove(directory: string): Promise<void> {
    return this.#delegate.remove(directory)
  }

  dispose(): Promise<void> {
    return this.#delegate.dispose()
  }
}
