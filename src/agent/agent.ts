/**
 * The agent runs the tasks that the store assigns to this node, reports their status and restarts
 * tasks that exit, even when no other node can be reached.
 *
 * Data flow: commits on the local replica → `assignments.ts` → one runner per task
 * (`task-runner.ts`) → executor; statuses → `status-reporter.ts` → proposer. The task directories
 * (`task-directory.ts`) record what is running, so the daemon may die at any moment: the next agent
 * lists the directories and carries on.
 *
 * Stopping the agent does not stop any container.
 */
import { existsSync } from 'node:fs'
import { SwarmError } from '../base/errors.ts'
import { Listeners } from '../base/listeners.ts'
import { Semaphore } from '../base/semaphore.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { failureOf } from '../store/tables/node-limitations.ts'
import { compareTaskStates, isTerminal, type Task } from '../store/tables/tasks.ts'
import type { StopOptions } from '../runtime/standalone-container.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import { CONCURRENT_CHECKS_MAX } from './health/health-monitor.ts'
import type { OpenPortReader } from './health/listening.ts'
import { planStart } from './health/start-time.ts'
import { asReported, isAhead } from './observations.ts'
import { PartitionContracts, type ContractSupport } from './partition/partition-contracts.ts'
import type { Balancers } from './quiesce.ts'
import { StatusReporter } from './status-reporter.ts'
import { pause } from '../base/deadline.ts'
import { TaskDirectories, type TaskRecord } from '../runtime/task-directory.ts'
import type { LogLine, LogQuery } from '../runtime/output/task-log.ts'
import { withHooks, type TaskHook } from './task-hooks.ts'
import { buildTaskFiles, type TaskContext } from './task-plan.ts'
import { stopOptions } from './task-watch.ts'
import { TaskRunner } from './task-runner.ts'
import type { RunnerComponents, TaskRun, TaskVolumes } from './runner-components.ts'
import { VolumeLocks } from './volume-locks.ts'
import { watchAssignments } from './assignments.ts'
import { Successors } from './successors.ts'
import { TaskPlanner, type PlannerComponents, type PlannerOptions } from './task-planner.ts'
import type { BaseComponents } from '../base/components.ts'
import { untilSlotFree } from './handover-wait.ts'
import { shouldLeaveFullDisk } from './disk-wait.ts'
import { NodeGate } from './node-gate.ts'
import type { LocalControls, PartnerSupport } from './standby/interfaces.ts'
import { cleanUp, type CleanUpComponents } from '../host/clean-ups.ts'
import type { PortHolderOf } from '../base/port-holder.ts'

/**
 * Number of containers that are created concurrently, and of those that are started. A higher limit
 * is no faster on two cores.
 */
export const START_CONCURRENCY_DEFAULT = 8

interface AgentComponents extends BaseComponents, CleanUpComponents, PlannerComponents {
  readonly proposer: Proposer
  /** Omit this if no load balancer routes connections to tasks. */
  readonly balancers?: Balancers
  readonly volumes?: TaskVolumes | undefined
  readonly contracts?: ContractSupport | undefined
  /** Without this, a standby never starts. */
  readonly partners?: PartnerSupport | undefined
  /** Reads a task's open ports. Defaults to reading them from /proc. */
  readonly openPorts?: OpenPortReader | undefined
  readonly portHolderOf?: PortHolderOf | undefined
  readonly checkHostPorts?: RunnerComponents['checkHostPorts']
  readonly isCutOff?: RunnerComponents['isCutOff']
  readonly observe?: RunnerComponents['observe']
  readonly disk?: RunnerComponents['disk']
  readonly limitations?: RunnerComponents['limitations']
  readonly taskHooks?: readonly TaskHook[]
}

interface AgentOptions extends PlannerOptions {
  readonly dataDirectory: string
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
  readonly controls: LocalControls
  readonly #gate: NodeGate
  readonly #components: AgentComponents
  readonly #options: AgentOptions
  readonly #directories: TaskDirectories
  readonly #slots: Semaphore
  readonly #reporter: StatusReporter
  readonly #planner: TaskPlanner
  readonly #successors: Successors
  readonly #contracts: PartitionContracts
  readonly #runnerComponents: RunnerComponents
  readonly #stopping = new AbortController()
  /**
   * One runner per task directory. A finished task keeps its runner until the task is deleted from
   * the store.
   */
  readonly #runners = new Map<string, TrackedRunner>()
  /** The loops that an error has ended, by name or task ID. */
  readonly #failedLoops = new Set<string>()
  readonly #activeLoops = new Set<Promise<void>>()
  readonly #listeners = new Listeners()
  /** Calls `listener` whenever the result of `tasks` changes. */
  readonly onChange = this.#listeners.subscribe
  #unwatch: (() => void) | undefined

  constructor(components: AgentComponents, options: AgentOptions) {
    const { nodeId, dataDirectory } = options
    this.#components = components
    this.#options = options
    this.#directories = new TaskDirectories(dataDirectory)
    this.#slots = new Semaphore(START_CONCURRENCY_DEFAULT)
    const hasBacklog = (): boolean => this.#slots.hasQueue
    this.#reporter = new StatusReporter({ ...components, hasBacklog }, { nodeId })
    this.#planner = new TaskPlanner(components, options)
    this.#successors = new Successors(
      {
        ...components,
        directories: this.#directories,
        runnerOf: (id) => this.#runners.get(id)?.runner,
        launch: (record) => this.#launch(record),
        onStatus: (runner) => this.#onStatus(runner),
      },
      { nodeId },
    )
    const runners = () => [...this.#runners.values()].map(({ runner }) => runner)
    this.#contracts = new PartitionContracts({
      ...components,
      reporter: this.#reporter,
      signal: this.#stopping.signal,
      records: () => runners().map(({ record }) => record),
    })
    this.#gate = new NodeGate({ ...components, runners }, options)
    this.controls = this.#gate
    this.#runnerComponents = this.#buildRunnerComponents(runners)
  }

  #buildRunnerComponents(runners: () => readonly TaskRunner[]): RunnerComponents {
    const components = this.#components
    const { runtimes, clock, log, openPorts, store, balancers, volumes } = components
    return {
      gate: this.#gate,
      contracts: this.#contracts,
      runtimes,
      clock,
      log,
      store,
      balancers,
      volumes,
      volumeLocks: new VolumeLocks(store),
      nodeTasks: {
        list: () => this.tasks(),
        onChange: this.onChange,
        untilReleased: async (id, signal) =>
          await this.#runners.get(id)?.runner.untilReleased(signal),
      },
      directories: this.#directories,
      slots: this.#slots,
      startSlots: new Semaphore(START_CONCURRENCY_DEFAULT),
      checkSlots: new Semaphore(CONCURRENT_CHECKS_MAX),
      planStart: ({ task, status }, check) => planStart(store, { ...task, status }, check),
      openPorts,
      portHolderOf: components.portHolderOf,
      checkHostPorts: components.checkHostPorts,
      observe: components.observe,
      disk: components.disk,
      limitations: components.limitations,
      waitsForDisk: ({ origin, task }) => origin === 'local' || !shouldLeaveFullDisk(store, task),
      signal: this.#stopping.signal,
      plan: withHooks(components.taskHooks, (record, { signal }) =>
        this.#planner.plan(record, this.#directories.path(record.task.id), signal),
      ),
      files: (task) => buildTaskFiles(this.taskContext(task)),
      predecessorReleased: (task, signal) =>
        this.#successors.untilPredecessorReleased(task, signal),
      untilSlotFree: (task, signal) => untilSlotFree({ store, clock, runners }, task, signal),
      isCutOff: components.isCutOff,
      onStopRequested: () => this.#notify(),
      onStatus: (runner) => this.#onStatus(runner),
      onEnded: (runner) => {
        this.#notify()
        return this.#successors.onEnded(runner)
      },
    }
  }

  /** Adopts the running tasks, then starts watching the store. */
  async start(): Promise<void> {
    const { records, unreadable } = await this.#directories.list()
    for (const id of unreadable) await this.#removeUnreadable(id)
    for (const hook of this.#components.taskHooks ?? []) await hook.recover?.(records)
    await this.#gate.open()
    for (const record of records) this.#launch(record)
    this.#unwatch = watchAssignments(this.#components, this.#options.nodeId, {
      onTask: (task) => this.#onTask(task),
      onRemoved: (id) => this.#onRemoved(id),
      onRestored: () => this.#resync(),
    })
    this.#resync()
    void this.#track('states', this.#reporter.run(this.#stopping.signal))
    void this.#track('restarts', this.#successors.report(records, this.#stopping.signal))
  }

  /** Lets the standbys take over with the latest data. Call it when the machine shuts down. */
  yieldToStandbys(): Promise<void> {
    return this.#gate.yieldToStandbys()
  }

  /** Stops watching and reporting. Containers keep running, and `tasks` still lists them. */
  async stop(): Promise<void> {
    this.#unwatch?.()
    this.#stopping.abort(new SwarmError('SHUTTING_DOWN', 'agent: stopping'))
    await this.#gate.close()
    while (this.#activeLoops.size > 0) await Promise.all(this.#activeLoops)
    for (const name of this.#failedLoops) this.#setFailed(name, false)
  }

  /** Stops every task and removes all traces of them. Called when the node leaves its swarm. */
  async removeAll(): Promise<void> {
    this.#unwatch?.()
    // Loop, because a task that exits in the meantime may still get a successor.
    while (this.#runners.size > 0 && !this.#stopping.signal.aborted) {
      for (const { runner } of this.#runners.values()) runner.abandon()
      await Promise.all([...this.#runners.values()].map(({ finished }) => finished))
    }
    // Without the final statuses, the swarm would consider the tasks running forever.
    const timeout = pause(this.#components.clock, FINAL_REPORT_TIMEOUT_MS, this.#stopping.signal)
    await Promise.race([this.#reporter.settled(), timeout])
    await this.stop()
    await this.#gate.forget()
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
  readLogs(taskId: string, query: LogQuery = {}): AsyncIterable<readonly LogLine[]> {
    const directory = this.#directories.path(taskId)
    if (!/^[0-9a-z]+$/.test(taskId) || !existsSync(directory)) {
      throw taskNotFoundError(taskId)
    }
    return this.#components.runtimes.logs.read(directory, query, () => {
      const status = this.#runners.get(taskId)?.runner.status
      return Promise.resolve(status === undefined || isTerminal(status.state))
    })
  }

  /** @throws if the task's environment cannot be decrypted */
  taskContext(task: Task): TaskContext {
    return this.#planner.context(task)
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
    this.#setFailed(taskId, false)
    this.#runners.get(taskId)?.runner.remove()
  }

  #launch(record: TaskRecord): void {
    const runner = new TaskRunner(record, this.#runnerComponents)
    const finished = this.#track(
      runner.id,
      runner.run().finally(() => {
        // The tasks of a stopped agent keep running, and the network must not drop them.
        if (this.#stopping.signal.aborted) return
        this.#runners.delete(runner.id)
        this.#contracts.onTaskRemoved()
        this.#notify()
      }),
      () => !isTerminal(this.#components.store.get('tasks', runner.id)?.status.state ?? 'shutdown'),
    )
    this.#runners.set(runner.id, { runner, finished })
  }

  /** Tracks a loop's promise until it settles. A failure is reported, and the agent continues. */
  #track(name: string, loop: Promise<void>, isNeeded = () => true): Promise<void> {
    this.#setFailed(name, false)
    const tracked = loop
      .catch((error: unknown) => {
        this.#components.log.error({ err: error }, 'an agent loop failed')
        this.#setFailed(name, isNeeded())
      })
      .finally(() => this.#activeLoops.delete(tracked))
    this.#activeLoops.add(tracked)
    return tracked
  }

  #setFailed(name: string, hasFailed: boolean): void {
    if (hasFailed) this.#failedLoops.add(name)
    else if (!this.#failedLoops.delete(name)) return
    const causes = this.#failedLoops.size > 0 ? ['tasks are no longer supervised'] : []
    const advice = "restart the daemon; its log has the error under 'an agent loop failed'"
    this.#components.limitations?.set('agent', failureOf(causes, { advice }))
  }

  #notify(): void {
    this.#gate.onTasksChanged()
    this.#listeners.notify()
  }

  #onStatus(runner: TaskRun): void {
    this.#notify()
    const { record } = runner
    // Skip a task that is not in the store yet. Its status is first reported together with the
    // restart that created it, and after that by `#reportIfAhead`.
    if (record.origin === 'store') this.#contracts.report(asReported(record))
  }

  #reportIfAhead(runner: TaskRunner): void {
    const record = asReported(runner.record)
    if (!isAhead(record.status, record.task.status)) return
    // An exit that reached the store without its restart would leave the restart to the leader.
    if (this.#successors.willReport(runner)) return
    this.#contracts.report(record)
  }

  /** Removes a task directory whose record is corrupt, along with anything that runs in it. */
  async #removeUnreadable(id: string): Promise<void> {
    this.#components.log.warn({ task: id }, 'a task directory has no readable record')
    const path = this.#directories.path(id)
    await cleanUp(this.#components, path, async () => {
      // If the store has the task, it is adopted using the store's record.
      if (this.#components.store.get('tasks', id) === undefined)
        await this.#components.runtimes.remove(path)
    })
  }
}

function taskNotFoundError(taskId: string): SwarmError {
  return new SwarmError('NOT_FOUND', `task ${taskId}: not on this node`)
}
