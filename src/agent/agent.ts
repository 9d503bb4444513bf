/**
 * The agent runs the tasks that the store assigns to this node, reports their status and restarts
 * tasks that exit, even when no other node can be reached.
 *
 * Data flow: commits on the local replica → one runner per task (`task-runner.ts`) → executor;
 * statuses → `status-reporter.ts` → proposer. The task directories (`task-directory.ts`) record
 * what is running, so the daemon may die at any moment: the next agent lists the directories and
 * carries on.
 *
 * Stopping the agent does not stop any container.
 */
import { existsSync } from 'node:fs'
import type { Clock, Timer } from '../base/clock.ts'
import { SwarmError, errorText } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { Semaphore } from '../base/semaphore.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { Images, RegistryCredentials } from '../image/ports.ts'
import { resourceVariables } from '../store/specs/generic-resources.ts'
import { features } from '../store/features.ts'
import { compareTaskStates, isTerminal, type Task } from '../store/tables/tasks.ts'
import { assertRuntimeSuits, usesWasm } from '../store/specs/wasm-tasks.ts'
import type { Secret } from '../store/tables/secrets.ts'
import type { StopOptions } from '../runtime/standalone-container.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import { successorTaskId } from '../store/specs/restart-policy.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { Commit, StoreView } from '../store/view.ts'
import { CONCURRENT_CHECKS_MAX } from './health/health-monitor.ts'
import type { OpenPortReader } from './health/listening.ts'
import {
  RestartReporter,
  isHistoryFull,
  restartsLocally,
  successorRecord,
} from './local-restarts.ts'
import { cannotEncryptError } from '../runtime/encryption-error.ts'
import { taskNameservers } from './nameservers.ts'
import { isAhead } from './observations.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import { PartitionContracts, type ContractSupport } from './partition/partition-contracts.ts'
import type { Balancers } from './quiesce.ts'
import { StatusReporter, pause } from './status-reporter.ts'
import { TaskDirectories, type TaskRecord } from '../runtime/task-directory.ts'
import type { LogLine, LogQuery } from '../runtime/output/task-log.ts'
import { withHooks, type TaskHook } from './task-hooks.ts'
import { buildTaskFiles, buildPlan, selectExecutor, taskNetworking } from './task-plan.ts'
import type { TaskContext } from './task-plan.ts'
import { stopOptions } from './task-watch.ts'
import { TaskRunner } from './task-runner.ts'
import type { RunnerComponents, TaskRun, TaskVolumes } from './runner-components.ts'
import { VolumeLocks } from './volume-locks.ts'

/**
 * Number of tasks that are prepared or started concurrently. More of them share each commit
 * and each update of the network, but a limit above this is no faster on two cores.
 */
export const START_CONCURRENCY_DEFAULT = 8

interface AgentComponents {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly images: Images
  readonly runtimes: Runtimes
  /** Omit this if no load balancer routes connections to tasks. */
  readonly balancers?: Balancers
  readonly volumes?: TaskVolumes | undefined
  readonly contracts?: ContractSupport | undefined
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Reads a task's open ports. Defaults to reading them from /proc. */
  readonly openPorts?: OpenPortReader | undefined
  readonly checkHostPorts?: RunnerComponents['checkHostPorts']
  readonly observe?: RunnerComponents['observe']
  readonly taskHooks?: readonly TaskHook[]
  /**
   * Decrypts a task's environment. By default the spec's environment is used as it is.
   * @throws UNAVAILABLE if it cannot be decrypted yet
   */
  readonly decryptTaskEnvironment?: (task: Task) => readonly string[]
  /** Returns a task's mounts including their volume options. Defaults to the spec's mounts. */
  readonly mountsOf?: (task: Task) => readonly MountSpec[]
  /**
   * Decrypts a secret for a task. May be omitted if there are no secrets.
   * @throws UNAVAILABLE if it cannot be decrypted yet
   */
  readonly decryptTaskSecret?: (task: Task, secret: Secret) => Uint8Array
  /** Returns the registry credentials for pulling a task's image, if any. */
  readonly credentialsOf?: (task: Task) => RegistryCredentials | undefined
}

interface AgentOptions {
  readonly nodeId: string
  readonly dataDirectory: string
  readonly startConcurrency?: number
  /** Returns the DNS server for newly started containers, or undefined to use the host's. */
  readonly resolver?: () => Promise<string | undefined>
}

/** How long a leaving node waits for its tasks' final statuses to be reported. */
const FINAL_REPORT_TIMEOUT_MS = 2_000

interface TrackedRunner {
  readonly runner: TaskRunner
  /** Resolves when the runner's loop has ended. */
  readonly finished: Promise<void>
}

/** Runs this node's tasks. */
export class Agent {
  readonly #components: AgentComponents
  readonly #options: AgentOptions
  readonly #directories: TaskDirectories
  readonly #reporter: StatusReporter
  readonly #restarts: RestartReporter
  readonly #contracts: PartitionContracts
  readonly #runnerComponents: RunnerComponents
  readonly #stopping = new AbortController()
  /**
   * One runner per task directory. A finished task keeps its runner until the task is deleted from
   * the store.
   */
  readonly #runners = new Map<string, TrackedRunner>()
  readonly #activeLoops = new Set<Promise<void>>()
  /** Tasks that have changed in the store since they were last processed. */
  readonly #changedTaskIds = new Set<string>()
  #changedTimer: Timer | undefined
  readonly #listeners = new Set<() => void>()
  #unwatch: (() => void) | undefined

  constructor(components: AgentComponents, options: AgentOptions) {
    const { nodeId, dataDirectory } = options
    const { runtimes, clock, log, openPorts, store, balancers, volumes } = components
    this.#components = components
    this.#options = options
    this.#directories = new TaskDirectories(dataDirectory)
    this.#reporter = new StatusReporter(components, { nodeId })
    this.#restarts = new RestartReporter(
      {
        ...components,
        pending: (id) => this.#pendingRestart(id),
        onRejected: (id) => this.#onRejected(id),
      },
      { nodeId },
    )
    this.#contracts = new PartitionContracts({
      ...components,
      reporter: this.#reporter,
      signal: this.#stopping.signal,
      records: () => [...this.#runners.values()].map(({ runner }) => runner.record),
    })
    this.#runnerComponents = {
      contracts: this.#contracts,
      runtimes,
      clock,
      log,
      store,
      balancers,
      volumes,
      volumeLocks: new VolumeLocks(store),
      directories: this.#directories,
      slots: new Semaphore(options.startConcurrency ?? START_CONCURRENCY_DEFAULT),
      checkSlots: new Semaphore(CONCURRENT_CHECKS_MAX),
      openPorts,
      checkHostPorts: components.checkHostPorts,
      observe: components.observe,
      signal: this.#stopping.signal,
      plan: withHooks(components.taskHooks, (record, { signal }) => this.#plan(record, signal)),
      files: (task) => buildTaskFiles(this.taskContext(task)),
      predecessorReleased: (task, signal) => this.#untilPredecessorReleased(task, signal),
      onStopRequested: () => this.#notify(),
      onStatus: (runner) => this.#onStatus(runner),
      onEnded: (runner) => this.#onEnded(runner),
    }
  }

  /** Adopts the running tasks, then starts watching the store. */
  async start(): Promise<void> {
    const { records, unreadable } = await this.#directories.list()
    for (const id of unreadable) await this.#removeUnreadable(id)
    for (const hook of this.#components.taskHooks ?? []) await hook.recover?.(records)
    for (const record of records) this.#launch(record)
    this.#unwatch = this.#components.store.onCommit((commit) => this.#onCommit(commit))
    this.#resync()
    const local = records.filter((record) => record.origin === 'local')
    for (const record of local.toSorted((a, b) => a.task.attempt - b.task.attempt)) {
      this.#restarts.enqueue(record.task.id)
    }
    void this.#track(this.#reporter.run(this.#stopping.signal))
    void this.#track(this.#restarts.run(this.#stopping.signal))
  }

  /** Stops watching and reporting. Containers keep running, and `tasks` still lists them. */
  async stop(): Promise<void> {
    this.#unwatchStore()
    this.#stopping.abort(new SwarmError('SHUTTING_DOWN', 'agent: stopping'))
    while (this.#activeLoops.size > 0) await Promise.all(this.#activeLoops)
  }

  /** Stops every task and removes all traces of them. Called when the node leaves its swarm. */
  async removeAll(): Promise<void> {
    this.#unwatchStore()
    // Loop, because a task that exits in the meantime may still get a successor.
    while (this.#runners.size > 0 && !this.#stopping.signal.aborted) {
      for (const { runner } of this.#runners.values()) runner.remove()
      await Promise.all([...this.#runners.values()].map(({ finished }) => finished))
    }
    // Without the final statuses, the swarm would consider the tasks running forever.
    const timeout = pause(this.#components.clock, FINAL_REPORT_TIMEOUT_MS, this.#stopping.signal)
    await Promise.race([this.#reporter.settled(), timeout])
    await this.stop()
    await this.#components.runtimes.builtin.dispose()
  }

  /** Returns this node's tasks with their latest status, including those not yet in the store. */
  tasks(): readonly Task[] {
    return [...this.#runners.values()].map(({ runner }) => {
      const { task, presumedStatus: status, shouldRun } = runner
      return shouldRun ? { ...task, status } : { ...task, status, desiredState: 'shutdown' }
    })
  }

  /**
   * Calls `listener` whenever the result of `tasks` changes. Returns a function that unsubscribes.
   */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /**
   * Stops a task's container on a user's request. The task then proceeds as if its program had
   * exited.
   * @throws NOT_FOUND
   */
  async stopContainer(taskId: string, overrides: StopOptions): Promise<void> {
    const runner = this.#runners.get(taskId)?.runner
    if (runner === undefined) throw taskNotFoundError(taskId)
    const onSignal = runner.observer?.onStopSignal
    const options = { ...stopOptions(runner.record), ...withoutUndefined(overrides), onSignal }
    await this.#components.runtimes.stop(this.#directories.path(taskId), options)
  }

  /**
   * Reads the output of one of this node's tasks.
   * @throws NOT_FOUND
   */
  readLogs(taskId: string, query: LogQuery = {}): AsyncIterable<LogLine> {
    const directory = this.#directories.path(taskId)
    if (!/^[0-9a-z]+$/.test(taskId) || !existsSync(directory)) {
      throw taskNotFoundError(taskId)
    }
    return this.#components.runtimes.logs.read(directory, query, () => {
      const status = this.#runners.get(taskId)?.runner.status
      return Promise.resolve(status === undefined || isTerminal(status.state))
    })
  }

  #unwatchStore(): void {
    this.#unwatch?.()
    this.#changedTimer?.cancel()
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') {
      this.#resync()
      return
    }
    for (const change of commit.changes) {
      if (change.table !== 'tasks') continue
      const { before, after } = change
      if ((after ?? before)?.nodeId === this.#options.nodeId) this.#changedTaskIds.add(change.id)
    }
    if (this.#changedTaskIds.size === 0) return
    // Defer the work: a replica that is catching up applies many entries in a row, and only a
    // task's last state is worth acting on.
    this.#changedTimer ??= this.#components.clock.after(0, () => this.#onChanged())
  }

  #onChanged(): void {
    this.#changedTimer = undefined
    const ids = [...this.#changedTaskIds]
    this.#changedTaskIds.clear()
    for (const id of ids) {
      const task = this.#components.store.get('tasks', id)
      if (task === undefined) this.#onRemoved(id)
      else this.#onTask(task)
    }
  }

  /** Reconciles all tasks with the store, at startup and after a snapshot has been restored. */
  #resync(): void {
    const { store } = this.#components
    for (const task of store.find('tasks', 'nodeId', this.#options.nodeId)) this.#onTask(task)
    for (const { runner } of this.#runners.values()) {
      const { id, record } = runner
      // A replica that is older than our record cannot prove that the task was removed.
      const isReplicaCurrent = record.origin === 'store' && store.index >= record.seenIndex
      if (isReplicaCurrent && store.index > 0 && store.get('tasks', id) === undefined)
        this.#onRemoved(id)
    }
  }

  #onTask(task: Task): void {
    const runner = this.#runners.get(task.id)?.runner
    if (runner !== undefined) {
      runner.update(task)
      this.#reportIfAhead(runner)
      return
    }
    const { state } = task.status
    if (isTerminal(state) || compareTaskStates(state, 'assigned') < 0) return
    const seenIndex = this.#components.store.index
    this.#launch({ task, origin: 'store', seenIndex, status: task.status })
  }

  #onRemoved(taskId: string): void {
    this.#reporter.forget(taskId)
    this.#runners.get(taskId)?.runner.remove()
  }

  #launch(record: TaskRecord): void {
    const runner = new TaskRunner(record, this.#runnerComponents)
    const finished = this.#track(
      runner.run().finally(() => {
        // The tasks of a stopped agent keep running, and the network must not drop them.
        if (this.#stopping.signal.aborted) return
        this.#runners.delete(runner.id)
        this.#contracts.onTaskRemoved()
        this.#notify()
      }),
    )
    this.#runners.set(runner.id, { runner, finished })
  }

  /** Tracks a loop's promise until it settles. A failure is logged and does not stop the agent. */
  #track(loop: Promise<void>): Promise<void> {
    const tracked = loop
      .catch((error: unknown) => {
        this.#components.log.error({ err: error }, 'an agent loop failed')
      })
      .finally(() => this.#activeLoops.delete(tracked))
    this.#activeLoops.add(tracked)
    return tracked
  }

  #notify(): void {
    for (const listener of this.#listeners) listener()
  }

  #onStatus(runner: TaskRun): void {
    this.#notify()
    const { record } = runner
    // Skip a task that is not in the store yet. Its status is first reported together with the
    // restart that created it, and after that by `#reportIfAhead`.
    if (record.origin === 'store') this.#contracts.report(record)
  }

  #reportIfAhead(runner: TaskRunner): void {
    const { status, task } = runner.record
    if (!isAhead(status, task.status)) return
    if (this.#restarts.isWaiting(successorTaskId(runner.id))) return
    // An exit that reached the store without its restart would leave the restart to the leader.
    if (runner.isEnding && restartsLocally({ task, status, ranMs: undefined })) return
    this.#contracts.report(runner.record)
  }

  async #onEnded(runner: TaskRun): Promise<TaskRecord | undefined> {
    this.#notify()
    const { record } = runner
    const ended = { record, task: record.task, status: record.status, ranMs: runner.ranMs() }
    if (!restartsLocally(ended)) {
      this.#onStatus(runner)
      return undefined
    }
    const { clock, store } = this.#components
    const successor = successorRecord(ended, {
      clock,
      seenIndex: store.index,
      features: features(store),
    })
    if (isHistoryFull(record, (entry) => this.#predecessorOf(entry.task)?.record)) return successor
    const { id } = successor.task
    const exists = (): boolean => this.#runners.has(id) || store.get('tasks', id) !== undefined
    if (exists()) return undefined
    await this.#directories.write(successor)
    // The leader may have created the same successor in the meantime, in which case it is already
    // running.
    if (exists()) return undefined
    this.#restarts.enqueue(id)
    this.#launch(successor)
    return undefined
  }

  #predecessorOf({ predecessor }: Task): TaskRunner | undefined {
    return predecessor === undefined ? undefined : this.#runners.get(predecessor)?.runner
  }

  #pendingRestart(successorId: string): TaskRecord | undefined {
    const record = this.#runners.get(successorId)?.runner.record
    return record?.origin === 'local' ? record : undefined
  }

  /**
   * Removes a successor that the cluster rejected. Its predecessor's exit must still be reported.
   */
  #onRejected(successorId: string): void {
    const runner = this.#runners.get(successorId)?.runner
    if (runner?.record.origin !== 'local') return
    const before = this.#predecessorOf(runner.task)
    if (before !== undefined) this.#onStatus(before)
    runner.remove()
  }

  async #untilPredecessorReleased(task: Task, signal: AbortSignal): Promise<void> {
    const before = this.#predecessorOf(task)
    if (before !== undefined && !keepsRunning(before)) await before.untilReleased(signal)
  }

  async #plan(record: TaskRecord, signal: AbortSignal): Promise<TaskPlan> {
    const { store, images, runtimes } = this.#components
    const { task } = record
    const { hasNetwork } = await selectExecutor(runtimes, task, signal)
    const credentials = this.#components.credentialsOf?.(task)
    const { ContainerSpec: container, ImageLookup: lookup = 'legacy' } = task.spec
    const options = { signal, credentials, lookup, isRepeated: true } as const
    const image = await images.ensure(container.Image, {
      ...options,
      wantsWasm: usesWasm(task.spec),
    })
    assertRuntimeSuits(task.spec, image, 'service')
    const node = store.get('nodes', this.#options.nodeId)
    const nameservers = await taskNameservers(task, await this.#options.resolver?.())
    const attachment =
      taskNetworking(task, node, {
        nameservers,
        networkOf: (id) => store.get('networks', id),
        ingress: store.list('networks').find(({ spec }) => spec.Ingress === true),
      }) ?? record.networking
    if (attachment?.isEncrypted === true && !hasNetwork) throw cannotEncryptError(task.id)
    const networking = hasNetwork ? attachment : undefined
    const directory = this.#directories.path(task.id)
    const context = this.taskContext(task)
    return buildPlan({
      ...context,
      task: this.#withVolumeOptions(task),
      image,
      networking,
      directory,
    })
  }

  /**
   * Returns the task with volume options added to its mounts. The options may contain passwords, so
   * the result must never be written to disk.
   */
  #withVolumeOptions(task: Task): Task {
    const Mounts = this.#components.mountsOf?.(task) ?? []
    if (Mounts.length === 0) return task
    const ContainerSpec = { ...task.spec.ContainerSpec, Mounts }
    return { ...task, spec: { ...task.spec, ContainerSpec } }
  }

  /** @throws if the task's environment cannot be decrypted */
  taskContext(task: Task): TaskContext {
    const {
      store,
      decryptTaskEnvironment,
      decryptTaskSecret = () => new Uint8Array(),
    } = this.#components
    const env = decryptTaskEnvironment?.(task) ?? task.spec.ContainerSpec.Env ?? []
    return {
      task,
      environment: [...env, ...resourceVariables(task.genericResources)],
      contents: { store, decryptTaskSecret },
      node: store.get('nodes', this.#options.nodeId),
      service: store.get('services', task.serviceId),
    }
  }

  /** Removes a task directory whose record is corrupt, along with anything that runs in it. */
  async #removeUnreadable(id: string): Promise<void> {
    this.#components.log.warn({ task: id }, 'a task directory has no readable record')
    // If the store has the task, it is adopted using the store's record.
    if (this.#components.store.get('tasks', id) !== undefined) return
    try {
      await this.#components.runtimes.remove(this.#directories.path(id))
    } catch (error) {
      this.#components.log.error(
        { task: id, err: errorText(error) },
        'cannot remove a task directory',
      )
    }
  }
}

function taskNotFoundError(taskId: string): SwarmError {
  return new SwarmError('NOT_FOUND', `task ${taskId}: not on this node`)
}

/** Whether a task keeps running until its successor is running (update order `start-first`). */
function keepsRunning({ task, status }: TaskRunner): boolean {
  return task.desiredState === 'running' && !isTerminal(status.state)
}
