/**
 * The agent: runs the tasks that the store assigns to this node, reports what it observes, and
 * restarts tasks that end, even when no other node can be reached.
 *
 * Data path: commits of the local replica → one runner a task (`task-runner.ts`) → executor;
 * statuses →
 * `status-reporter.ts` → proposer. What runs is known from the task directories
 * (`task-directory.ts`), so the daemon may die at any moment: a new agent lists them and goes on.
 *
 * Stopping the agent stops no container.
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
import { compareTaskStates, isTerminal } from '../store/tables/tasks.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { Secret } from '../store/tables/secrets.ts'
import type { StopOptions } from '../runtime/standalone-container.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import { successorTaskId } from '../store/specs/restart-policy.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { Commit, StoreView } from '../store/view.ts'
import { CHECKS_AT_ONCE_MAX } from './health/health-monitor.ts'
import type { OpenPortReader } from './health/listening.ts'
import {
  RestartReporter,
  isHistoryFull,
  restartsLocally,
  successorRecord,
} from './local-restarts.ts'
import { cannotEncrypt } from '../runtime/cannot-encrypt.ts'
import { hostNameservers } from './nameservers.ts'
import type { Executor, TaskPlan } from '../runtime/executor.ts'
import type { Balancers } from './quiesce.ts'
import { StatusReporter, pause } from './status-reporter.ts'
import { TaskDirectories } from '../runtime/task-directory.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import { TaskFiles } from '../runtime/shared/task-files.ts'
import { readTaskLog } from '../runtime/output/task-log.ts'
import type { LogLine, LogQuery } from '../runtime/output/task-log.ts'
import { filesOf, makePlan, taskNetworking } from './task-plan.ts'
import type { TaskSurroundings } from './task-plan.ts'
import { stopOptions } from './task-watch.ts'
import { TaskRunner } from './task-runner.ts'
import type { RunnerParts, TaskVolumes } from './task-runner.ts'

/** Tasks that are prepared or started at once; two cores gain nothing from more. */
export const START_CONCURRENCY_DEFAULT = 4

/** What the agent is built from. */
interface AgentComponents {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly images: Images
  readonly executor: Executor
  /** Absent: nothing leads connections to tasks. */
  readonly balancers?: Balancers
  readonly volumes?: TaskVolumes | undefined
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Absent: the kernel's files say which ports are open. */
  readonly openPorts?: OpenPortReader | undefined
  readonly checkHostPorts?: RunnerParts['checkHostPorts']
  /** Opens a task's environment. Absent: it is in clear text. @throws UNAVAILABLE not yet */
  readonly environmentOf?: (task: Task) => readonly string[]
  /** A task's mounts with the options of volumes. Absent: those of its spec are whole. */
  readonly mountsOf?: (task: Task) => readonly MountSpec[]
  /** Opens a secret for a task. Absent: there are none. @throws UNAVAILABLE not yet */
  readonly secretOf?: (task: Task, secret: Secret) => Uint8Array
  /** By which the image of a task is pulled. Absent: there are none. */
  readonly accountOf?: (task: Task) => RegistryCredentials | undefined
}

/** How the agent works. */
interface AgentOptions {
  readonly nodeId: string
  readonly dataDirectory: string
  readonly startConcurrency?: number
  /** The DNS server for containers that start from now on; undefined: the host's. */
  readonly resolver?: () => Promise<string | undefined>
}

/** Longest wait of a node that leaves until it has reported how its tasks ended. */
const LAST_REPORTS_MS = 2_000

interface OwnedRunner {
  readonly runner: TaskRunner
  /** Resolves when its loop has ended. */
  readonly finished: Promise<void>
}

/** Runs this node's tasks. */
export class Agent {
  readonly #parts: AgentComponents
  readonly #options: AgentOptions
  readonly #directories: TaskDirectories
  readonly #reporter: StatusReporter
  readonly #restarts: RestartReporter
  readonly #runnerParts: RunnerParts
  readonly #stopping = new AbortController()
  /** Every task with a directory here, also ended ones until the store forgets them. */
  readonly #runners = new Map<string, OwnedRunner>()
  readonly #running = new Set<Promise<void>>()
  /** Tasks that changed in the store since they were looked at last. */
  readonly #changed = new Set<string>()
  #changedTimer: Timer | undefined
  readonly #listeners = new Set<() => void>()
  #unwatch: (() => void) | undefined

  constructor(components: AgentComponents, options: AgentOptions) {
    const { nodeId, dataDirectory } = options
    const { executor, clock, log, openPorts, store, balancers, volumes } = components
    this.#parts = components
    this.#options = options
    this.#directories = new TaskDirectories(dataDirectory)
    this.#reporter = new StatusReporter(components, { nodeId })
    this.#restarts = new RestartReporter(
      {
        ...components,
        pending: (id) => this.#pendingRestart(id),
        onRefused: (id) => this.#onRefused(id),
      },
      { nodeId },
    )
    this.#runnerParts = {
      executor,
      clock,
      log,
      store,
      balancers,
      volumes,
      directories: this.#directories,
      slots: new Semaphore(options.startConcurrency ?? START_CONCURRENCY_DEFAULT),
      checkSlots: new Semaphore(CHECKS_AT_ONCE_MAX),
      openPorts,
      checkHostPorts: components.checkHostPorts,
      signal: this.#stopping.signal,
      plan: (record, signal) => this.#plan(record, signal),
      files: (task) => filesOf(this.#surroundings(task)),
      predecessorReleased: (task, signal) => this.#predecessorReleased(task, signal),
      onUnwanted: () => this.#tell(),
      onStatus: (runner) => this.#onStatus(runner),
      onEnded: (runner) => this.#onEnded(runner),
    }
  }

  /** Adopts what runs, then follows the store. */
  async start(): Promise<void> {
    const { records, unreadable } = await this.#directories.list()
    for (const id of unreadable) await this.#removeUnreadable(id)
    for (const record of records) this.#launch(record)
    this.#unwatch = this.#parts.store.onCommit((commit) => this.#onCommit(commit))
    this.#resync()
    const local = records.filter((record) => record.origin === 'local')
    for (const record of local.toSorted((a, b) => a.task.attempt - b.task.attempt)) {
      this.#restarts.enqueue(record.task.id)
    }
    void this.#own(this.#reporter.run(this.#stopping.signal))
    void this.#own(this.#restarts.run(this.#stopping.signal))
  }

  /** Stops watching and reporting. Containers go on. */
  async stop(): Promise<void> {
    this.#unwatchStore()
    this.#stopping.abort(new SwarmError('SHUTTING_DOWN', 'agent: stopping'))
    while (this.#running.size > 0) await Promise.all(this.#running)
  }

  /** Stops every task and removes all traces of them from this node: it left its swarm. */
  async removeAll(): Promise<void> {
    this.#unwatchStore()
    // A task that ends meanwhile may still be given a successor.
    while (this.#runners.size > 0) {
      for (const { runner } of this.#runners.values()) runner.remove()
      await Promise.all([...this.#runners.values()].map(({ finished }) => finished))
    }
    // The swarm would take them for running for ever.
    const patience = pause(this.#parts.clock, LAST_REPORTS_MS, this.#stopping.signal)
    await Promise.race([this.#reporter.settled(), patience])
    await this.stop()
    await this.#parts.executor.dispose()
  }

  /**
   * This node's tasks with their latest status, including those that the store does not know yet.
   */
  tasks(): readonly Task[] {
    return [...this.#runners.values()].map(({ runner }) => {
      const { task, presumedStatus: status, isWanted } = runner
      return isWanted ? { ...task, status } : { ...task, status, desiredState: 'shutdown' }
    })
  }

  /** Calls `listener` after each change of what `tasks` gives; returns the undo. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Containers of this node's tasks that run, and all that exist. */
  containerCounts(): { readonly running: number; readonly total: number } {
    const runners = [...this.#runners.values()]
    const running = runners.filter(({ runner }) => runner.status.state === 'running').length
    return { running, total: runners.length }
  }

  /**
   * Ends a task's container for somebody who asks for that alone: what follows is what follows when
   * its program ends. @throws NOT_FOUND
   */
  async stopContainer(taskId: string, wish: StopOptions): Promise<void> {
    const record = this.#runners.get(taskId)?.runner.record
    if (record === undefined) throw notHere(taskId)
    const options = { ...stopOptions(record), ...withoutUndefined(wish) }
    await this.#parts.executor.stop(this.#directories.path(taskId), options)
  }

  /** The output of a task of this node. @throws NOT_FOUND */
  readLogs(taskId: string, query: LogQuery = {}): AsyncIterable<LogLine> {
    const directory = this.#directories.path(taskId)
    if (!/^[0-9a-z]+$/.test(taskId) || !existsSync(directory)) {
      throw notHere(taskId)
    }
    return readTaskLog(new TaskFiles(directory), query, {
      clock: this.#parts.clock,
      readers: this.#parts.executor.operations.logReaders,
      isFinished: () => {
        const status = this.#runners.get(taskId)?.runner.status
        return Promise.resolve(status === undefined || isTerminal(status.state))
      },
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
      if ((after ?? before)?.nodeId === this.#options.nodeId) this.#changed.add(change.id)
    }
    if (this.#changed.size === 0) return
    // Not at once: a replica that catches up applies many entries in a row, and only the last state
    // of a task is worth acting on.
    this.#changedTimer ??= this.#parts.clock.after(0, () => this.#onChanged())
  }

  #onChanged(): void {
    this.#changedTimer = undefined
    const ids = [...this.#changed]
    this.#changed.clear()
    for (const id of ids) {
      const task = this.#parts.store.get('tasks', id)
      if (task === undefined) this.#onRemoved(id)
      else this.#onTask(task)
    }
  }

  /** Compares everything with the store: at the start, and after a snapshot replaced it. */
  #resync(): void {
    const { store } = this.#parts
    for (const task of store.find('tasks', 'nodeId', this.#options.nodeId)) this.#onTask(task)
    for (const { runner } of this.#runners.values()) {
      const { id, record } = runner
      // A replica that is older than our record cannot know that the task is gone.
      const known = record.origin === 'store' && store.index >= record.seenIndex
      if (known && store.index > 0 && store.get('tasks', id) === undefined) this.#onRemoved(id)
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
    this.#launch({
      task,
      origin: 'store',
      seenIndex: this.#parts.store.index,
      status: task.status,
    })
  }

  #onRemoved(taskId: string): void {
    this.#reporter.forget(taskId)
    this.#runners.get(taskId)?.runner.remove()
  }

  #launch(record: TaskRecord): void {
    const runner = new TaskRunner(record, this.#runnerParts)
    const finished = this.#own(
      runner.run().finally(() => {
        this.#runners.delete(runner.id)
        this.#tell()
      }),
    )
    this.#runners.set(runner.id, { runner, finished })
  }

  /**
   * Keeps a loop's promise until it settles; a loop that throws is an error, not the agent's end.
   */
  #own(loop: Promise<void>): Promise<void> {
    const owned = loop
      .catch((error: unknown) => {
        this.#parts.log.error({ err: error }, 'a loop of the agent ended with an error')
      })
      .finally(() => this.#running.delete(owned))
    this.#running.add(owned)
    return owned
  }

  #tell(): void {
    for (const listener of this.#listeners) listener()
  }

  #onStatus(runner: TaskRunner): void {
    this.#tell()
    const { record } = runner
    // A task that the store does not know is reported by its restart; see `#reportIfAhead` for
    // after.
    if (record.origin === 'local') return
    this.#reporter.observe(runner.id, record.status)
  }

  #reportIfAhead(runner: TaskRunner): void {
    const { status, task } = runner.record
    if (compareTaskStates(status.state, task.status.state) <= 0) return
    if (this.#restarts.isWaiting(successorTaskId(runner.id))) return
    this.#reporter.observe(runner.id, status)
  }

  async #onEnded(runner: TaskRunner): Promise<TaskRecord | undefined> {
    this.#tell()
    const { record } = runner
    const ended = { record, task: record.task, status: record.status, ranMs: runner.ranMs() }
    if (!restartsLocally(ended)) {
      this.#onStatus(runner)
      return undefined
    }
    const { clock, store } = this.#parts
    const successor = successorRecord(ended, {
      clock,
      seenIndex: store.index,
      features: features(store),
    })
    if (isHistoryFull(record, (one) => this.#predecessorOf(one.task)?.record)) return successor
    const { id } = successor.task
    const exists = (): boolean => this.#runners.has(id) || store.get('tasks', id) !== undefined
    if (exists()) return undefined
    await this.#directories.write(successor)
    // The leader may have made the same successor meanwhile; then it runs already.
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

  /** The cluster decided otherwise: our successor must go, its predecessor's end is still news. */
  #onRefused(successorId: string): void {
    const runner = this.#runners.get(successorId)?.runner
    if (runner?.record.origin !== 'local') return
    const before = this.#predecessorOf(runner.task)
    if (before !== undefined) this.#onStatus(before)
    runner.remove()
  }

  async #predecessorReleased(task: Task, signal: AbortSignal): Promise<void> {
    const before = this.#predecessorOf(task)
    if (before !== undefined && !isToRunOn(before)) await before.untilReleased(signal)
  }

  async #plan(record: TaskRecord, signal: AbortSignal): Promise<TaskPlan> {
    const { store, images, executor } = this.#parts
    const { task } = record
    const credentials = this.#parts.accountOf?.(task)
    const image = await images.ensure(task.spec.ContainerSpec.Image, { signal, credentials })
    const node = store.get('nodes', this.#options.nodeId)
    const own = await this.#options.resolver?.()
    const { Nameservers: asked = [] } = task.spec.ContainerSpec.DNSConfig ?? {}
    const others = asked.length > 0 ? asked : await hostNameservers()
    const nameservers = own === undefined ? others : [own]
    const place =
      taskNetworking(task, node, {
        nameservers,
        networkOf: (id) => store.get('networks', id),
        ingress: store.list('networks').find(({ spec }) => spec.Ingress === true),
      }) ?? record.networking
    if (place?.isEncrypted === true && !executor.hasNetwork) throw cannotEncrypt(task.id)
    const networking = executor.hasNetwork ? place : undefined
    const directory = this.#directories.path(task.id)
    const surroundings = this.#surroundings(task)
    return makePlan({ ...surroundings, task: this.#whole(task), image, networking, directory })
  }

  /** Only in memory: the options of volumes may hold passwords. */
  #whole(task: Task): Task {
    const Mounts = this.#parts.mountsOf?.(task) ?? []
    if (Mounts.length === 0) return task
    const ContainerSpec = { ...task.spec.ContainerSpec, Mounts }
    return { ...task, spec: { ...task.spec, ContainerSpec } }
  }

  #surroundings(task: Task): TaskSurroundings {
    const { store, environmentOf, secretOf = () => new Uint8Array() } = this.#parts
    const own = environmentOf?.(task) ?? task.spec.ContainerSpec.Env ?? []
    return {
      task,
      environment: [...own, ...resourceVariables(task.genericResources)],
      contents: { store, secretOf },
      node: store.get('nodes', this.#options.nodeId),
      service: store.get('services', task.serviceId),
    }
  }

  /** A torn record says nothing; whatever runs there belongs to no known task. */
  async #removeUnreadable(id: string): Promise<void> {
    this.#parts.log.warn({ task: id }, 'a task directory has no readable record')
    // A task that the store knows is adopted with the store's record.
    if (this.#parts.store.get('tasks', id) !== undefined) return
    try {
      await this.#parts.executor.remove(this.#directories.path(id))
    } catch (error) {
      this.#parts.log.error({ task: id, err: errorText(error) }, 'cannot remove a task directory')
    }
  }
}

function notHere(taskId: string): SwarmError {
  return new SwarmError('NOT_FOUND', `task ${taskId}: not on this node`)
}

/** A task that runs on until its successor does (update order `start-first`). */
function isToRunOn({ task, status }: TaskRunner): boolean {
  return task.desiredState === 'running' && !isTerminal(status.state)
}
