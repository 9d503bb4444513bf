/**
 * The calls that Skein makes to containerd. While containerd is unreachable, a call about an
 * existing task goes to that task's shim instead. Otherwise a restart of containerd would fail
 * every health check, and no task could be stopped.
 */
import type { Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import { UNREACHABLE, hasCode, tolerating } from './call-status.ts'
import { GrpcClient, wasNeverSent } from './grpc.ts'
import { decode, encode, type MessageName, type Reply } from './messages.ts'
import { shimBundleOf } from './shim-launcher.ts'
import { callShim } from './ttrpc.ts'

const NAMESPACE = 'skein'

/** The timeout of calls that may have to boot a virtual machine. */
const TIMEOUT_MS = 120_000
/** The timeout of calls that are safe to repeat on the shim if containerd hangs. */
const SHORT_TIMEOUT_MS = 10_000

const CONTAINERS = '/containerd.services.containers.v1.Containers'
const TASKS = '/containerd.services.tasks.v1.Tasks'
const EVENTS = '/containerd.services.events.v1.Events'

interface Signature {
  readonly request: MessageName
  readonly reply?: MessageName
}

interface Method extends Signature {
  readonly path: string
  readonly timeoutMs?: number
}

const METHODS = {
  createContainer: { path: `${CONTAINERS}/Create`, request: 'CreateContainer' },
  listContainers: { path: `${CONTAINERS}/List`, request: 'Filters', reply: 'Containers' },
  deleteContainer: {
    path: `${CONTAINERS}/Delete`,
    request: 'Process',
    timeoutMs: SHORT_TIMEOUT_MS,
  },
  createTask: { path: `${TASKS}/Create`, request: 'CreateTask', reply: 'Created' },
} as const satisfies Readonly<Record<string, Method>>

interface TaskMethod extends Omit<Method, 'path'> {
  /** The differences in the shim's version of the method. */
  readonly shim?: Partial<Signature> & { readonly name?: string }
}

const TASK_METHODS = {
  Start: { request: 'Process', reply: 'Started' },
  Exec: { request: 'Exec', shim: { request: 'ShimExec' } },
  Pause: { request: 'Process' },
  Update: { request: 'Update' },
  ResizePty: { request: 'Resize' },
  CloseIO: { request: 'CloseInput' },
  Resume: { request: 'Process', timeoutMs: SHORT_TIMEOUT_MS },
  Kill: { request: 'Kill', timeoutMs: SHORT_TIMEOUT_MS },
  Delete: { request: 'Process', timeoutMs: SHORT_TIMEOUT_MS },
  DeleteProcess: { request: 'Process', timeoutMs: SHORT_TIMEOUT_MS, shim: { name: 'Delete' } },
  Get: {
    request: 'Process',
    reply: 'WrappedState',
    timeoutMs: SHORT_TIMEOUT_MS,
    shim: { name: 'State', reply: 'State' },
  },
} as const satisfies Readonly<Record<string, TaskMethod>>

const WAIT: Signature = { request: 'Process', reply: 'Exited' }

/** containerd's `Status`, by number. */
const STATUSES = ['unknown', 'created', 'running', 'stopped', 'paused', 'pausing'] as const

export interface TaskState {
  readonly status: (typeof STATUSES)[number]
  readonly pid: number
}

/** A task's main process or, with `execId`, a further one. */
export interface ProcessName {
  readonly id: string
  readonly execId?: string
  /** The task's directory. Without it, only containerd is called. */
  readonly directory?: string
}

export class ContainerdClient {
  readonly #clock: Clock
  readonly #grpc: GrpcClient
  readonly #starts = new SerialQueues()

  constructor(clock: Clock, address: string) {
    this.#clock = clock
    this.#grpc = new GrpcClient(address, { 'containerd-namespace': NAMESPACE })
  }

  /** @throws UNAVAILABLE, TIMED_OUT or containerd's error */
  async call(name: keyof typeof METHODS, request: object): Promise<Reply> {
    const method: Method = METHODS[name]
    using limit = deadline(this.#clock, method.timeoutMs ?? TIMEOUT_MS, 'containerd')
    return await this.#callDaemon(method, request, limit.signal)
  }

  /** @throws UNAVAILABLE or TIMED_OUT if neither containerd nor the shim answers, or their error */
  async callTask(
    name: keyof typeof TASK_METHODS,
    process: ProcessName,
    fields: object = {},
  ): Promise<Reply> {
    const { timeoutMs = TIMEOUT_MS, shim, ...method }: TaskMethod = TASK_METHODS[name]
    const request = { id: process.id, execId: process.execId, ...fields }
    try {
      using limit = deadline(this.#clock, timeoutMs, 'containerd')
      return await this.#callDaemon({ ...method, path: `${TASKS}/${name}` }, request, limit.signal)
    } catch (error) {
      // Repeating a start that was interrupted makes the shim crash when the process exits.
      if (name === 'Start' ? !wasNeverSent(error) : !hasCode(error, UNREACHABLE)) throw error
      using limit = deadline(this.#clock, timeoutMs, 'the shim')
      const call = this.#callShim({ name, ...method, ...shim }, process, request, limit.signal)
      const reply = await tolerating(UNREACHABLE, call)
      if (reply === undefined) throw error
      return reply
    }
  }

  /**
   * Starts a process and returns its PID. Each task starts one at a time, because the shim of
   * containerd 1.6 stalls for over ten seconds if thirty short processes start together.
   */
  async start(process: ProcessName): Promise<number> {
    return (await this.#starts.run(process.id, () => this.callTask('Start', process))).pid ?? 0
  }

  /** Returns undefined if the task does not exist or cannot be reached. */
  async state(process: ProcessName): Promise<TaskState | undefined> {
    const reply = await tolerating(['NOT_FOUND', ...UNREACHABLE], this.callTask('Get', process))
    if (reply === undefined) return undefined
    const { status = 0, pid = 0 } = reply.process ?? reply
    return { status: STATUSES[status] ?? 'unknown', pid }
  }

  /**
   * Waits for a process to exit, and returns its exit code. Both containerd and the shim are asked
   * from the start, because containerd 1.7 and later discard tasks that ended in their absence.
   * @returns undefined if neither can report the exit
   * @throws the signal's reason
   */
  async wait(process: ProcessName, signal: AbortSignal): Promise<number | undefined> {
    const answered = new AbortController()
    const either = AbortSignal.any([signal, answered.signal])
    const request = { id: process.id, execId: process.execId }
    try {
      const { exitStatus = 0 } = await Promise.any([
        this.#callDaemon({ ...WAIT, path: `${TASKS}/Wait` }, request, either),
        this.#callShim({ ...WAIT, name: 'Wait' }, process, request, either),
      ])
      return exitStatus
    } catch (error) {
      signal.throwIfAborted()
      const errors: readonly unknown[] = (error as AggregateError).errors
      if (errors.every((each) => each instanceof SwarmError)) return undefined
      throw error
    } finally {
      answered.abort()
    }
  }

  /** Resolves when a task next runs out of memory. containerd does not replay earlier events. */
  async nextOutOfMemory(id: string, signal: AbortSignal): Promise<void> {
    const filter = `namespace==${NAMESPACE},topic=="/tasks/oom",event.container_id=="${id}"`
    const method: Method = { path: `${EVENTS}/Subscribe`, request: 'Filters' }
    await this.#callDaemon(method, { filters: [filter] }, signal)
  }

  close(): void {
    this.#grpc.close()
  }

  async #callDaemon(method: Method, request: object, signal: AbortSignal): Promise<Reply> {
    const bytes = await this.#grpc.call(method.path, encode(method.request, request), signal)
    return decode(method.reply ?? 'Empty', bytes)
  }

  async #callShim(
    method: Signature & { readonly name: string },
    { id, directory }: ProcessName,
    request: object,
    signal: AbortSignal,
  ): Promise<Reply> {
    const bundle = directory === undefined ? undefined : await shimBundleOf(directory)
    if (bundle === undefined) throw new SwarmError('UNAVAILABLE', `container ${id} has no shim`)
    const payload = encode(method.request, request)
    const call = { namespace: NAMESPACE, method: method.name, payload }
    return decode(method.reply ?? 'Empty', await callShim(bundle, call, signal))
  }
}
