/**
 * Emits the events of a container's runs in dockerd's order, for standalone and service containers
 * alike:
 *
 * ```
 *  network connect, volume mount, start … kill, oom, die, network disconnect, volume unmount, stop
 * ```
 *
 * The network and volume events are emitted here rather than where the work is done, because
 * resources are released in a different order, and a standalone container counts as running until
 * they all are. `die` must not be emitted before then.
 */
import type { RunObserver } from '../agent/run-observer.ts'
import type { NodeContainer } from './interfaces.ts'
import { taskName } from '../store/task-names.ts'
import { containerEvent, execAction } from './local-events.ts'
import type { EventAttributes, EventSink } from '../base/event-log.ts'
import type { Random } from '../base/random.ts'
import type { TaskExit } from '../runtime/executor.ts'
import { LOCAL_DRIVER } from '../store/specs/local-volume.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'
import { namedVolumes } from '../volumes/volume-users.ts'

/** Docker's exit code for a container whose exit was not observed. */
export const EXIT_CODE_LOST = 255
/** A health check without an exit code was killed, or could not be run. */
const EXIT_CODE_KILLED = 137
const EXEC_ID_BYTES = 32

export interface EventComponents {
  readonly events: EventSink
  readonly random: Random
}

/** A network as its events describe it. `type` is its driver. */
export interface EventNetwork {
  readonly id: string
  readonly name: string
  readonly type: string
}

type DescribeContainer = () => Pick<NodeContainer, 'id' | 'name' | 'task'>

/** Describes `host` or `none`, whose names are also their IDs. */
export function predefinedNetwork(name: string): EventNetwork {
  return { id: name, name, type: name === 'none' ? 'null' : name }
}

export class ContainerEvents {
  readonly #components: EventComponents
  readonly #describe: DescribeContainer
  /** Whether the current run is being stopped, rather than exiting by itself. */
  isStopping = false
  /** Whether the current run has networks and volumes. One that fails early never gets them. */
  #isAttached = false
  /** Whether `oom` has been emitted for the current run. */
  #hasReportedOom = false

  constructor(components: EventComponents, describe: DescribeContainer) {
    this.#components = components
    this.#describe = describe
  }

  emit(action: string, extra?: EventAttributes): void {
    this.#components.events.emit(containerEvent(this.#describe(), action, extra))
  }

  /** The callbacks for everything that happens between a run's start and its exit. */
  get whileRunning(): RunObserver {
    return {
      onStart: () => this.emit('start'),
      onCheck: (argv) => this.#onCheck(argv),
      onHealthChange: (health) => this.emit(`health_status: ${health}`),
      onOutOfMemory: () => {
        this.#hasReportedOom = true
        this.emit('oom')
      },
      onStopSignal: (signal, wasResumed) => {
        this.isStopping = true
        this.emit('kill', { signal: String(signal) })
        if (wasResumed) this.emit('unpause')
      },
    }
  }

  emitNetwork(action: 'connect' | 'disconnect', { id, ...network }: EventNetwork): void {
    const attributes = { container: this.#describe().id, ...network }
    this.#components.events.emit({ type: 'network', action, id, attributes })
  }

  emitAttached(networks: readonly EventNetwork[], task: Task): void {
    this.#isAttached = true
    for (const network of networks) this.emitNetwork('connect', network)
    for (const mount of namedVolumes(task.spec.ContainerSpec.Mounts)) {
      const { Source: name = '', Target: destination, ReadOnly: isReadOnly = false } = mount
      const details = { destination, propagation: '', 'read/write': String(!isReadOnly) }
      this.#emitVolume('mount', name, details)
    }
  }

  /** `ranMs` is undefined if an earlier daemon started the process. */
  emitExit({ exitCode = EXIT_CODE_LOST, outOfMemory }: TaskExit, ranMs: number | undefined): void {
    // An earlier daemon may have attached the container.
    this.#isAttached = true
    if (outOfMemory && !this.#hasReportedOom) this.emit('oom')
    this.#hasReportedOom = false
    const duration = ranMs !== undefined && { execDuration: String(Math.floor(ranMs / 1000)) }
    this.emit('die', { exitCode: String(exitCode), ...duration })
  }

  emitDetached(networks: readonly EventNetwork[], volumes: readonly string[]): void {
    if (!this.#isAttached) return
    this.#isAttached = false
    for (const network of networks) this.emitNetwork('disconnect', network)
    for (const name of volumes) this.#emitVolume('unmount', name)
  }

  /** Emits `stop` if the run that has ended was stopped. */
  maybeEmitStop(): void {
    if (this.isStopping) this.emit('stop')
    this.isStopping = false
  }

  #emitVolume(action: string, id: string, extra: EventAttributes = {}): void {
    const attributes = { container: this.#describe().id, driver: LOCAL_DRIVER, ...extra }
    this.#components.events.emit({ type: 'volume', action, id, attributes })
  }

  /** dockerd runs each health check as an exec, and reports it as one. */
  #onCheck(argv: readonly string[]): ReturnType<RunObserver['onCheck']> {
    const { events, random } = this.#components
    const execID = Buffer.from(random.bytes(EXEC_ID_BYTES)).toString('hex')
    const emit = (action: string, extra: EventAttributes = {}): void => {
      const event = containerEvent(this.#describe(), action, { execID, ...extra })
      events.emit({ ...event, isPeriodic: true })
    }
    emit(execAction('exec_create', argv))
    emit(execAction('exec_start', argv))
    return (exitCode = EXIT_CODE_KILLED) => emit('exec_die', { exitCode: String(exitCode) })
  }
}

/**
 * Returns the observer of a service task, whose current state `readTask` returns. A task has no
 * container until its process starts, so that is when `create` is emitted.
 */
export function observeTask(
  components: EventComponents & { readonly store: StoreView },
  readTask: () => Task,
): RunObserver {
  const events = new ContainerEvents(components, () => {
    const task = readTask()
    return { id: task.id, name: taskName(task), task }
  })
  // Looked up once, because a stack's networks are removed while its tasks are still stopping.
  const networks = taskNetworks(components.store, readTask())
  let hasExited = false
  return {
    ...events.whileRunning,
    onStart(task) {
      events.emit('create')
      events.emitAttached(networks, task)
      events.emit('start')
    },
    onExit(exit, ranMs) {
      hasExited = true
      events.emitExit(exit, ranMs)
    },
    onRelease(volumes) {
      events.emitDetached(networks, volumes)
      events.maybeEmitStop()
    },
    onRemove() {
      if (hasExited || readTask().status.container !== undefined) events.emit('destroy')
      hasExited = false
    },
  }
}

function taskNetworks(store: StoreView, { networks = [] }: Task): readonly EventNetwork[] {
  return networks.map(({ networkId: id }) => {
    const spec = store.get('networks', id)?.spec
    if (spec === undefined && (id === 'host' || id === 'none')) return predefinedNetwork(id)
    return { id, name: spec?.Name ?? id, type: spec?.Driver ?? 'overlay' }
  })
}
