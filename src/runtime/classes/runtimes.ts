/**
 * All the runtimes of a node. A task is prepared by the runtime that it names, or else by the
 * default one, and never by any other. Its directory then records that runtime's definition, so the
 * task can be adopted and removed even after the operator has changed the daemon's options.
 */
import { existsSync } from 'node:fs'
import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { damagedFileError } from '../../base/damaged-file.ts'
import { SwarmError } from '../../base/errors.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { Listeners } from '../../base/listeners.ts'
import { isAlive } from '../../host/process-identity.ts'
import { isRecord } from '../../store/plain-value.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { builtinRuntimeName, resolveRuntimeName } from '../../store/tables/node-runtimes.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Capabilities, CheckOptions } from '../capabilities.ts'
import type {
  CheckResult,
  Executor,
  ProcessState,
  StopRequest,
  TaskExit,
  TaskLifecycle,
  TaskPlan,
  WaitOptions,
} from '../executor.ts'
import type { TaskLogs } from '../output/task-logs.ts'
import { ID_MAPPING_FILE, readIdMapping, type IdMapping } from '../shared/id-mapping.ts'
import { removeProbes } from '../shared/probe-run.ts'
import { RUNTIME_FILE } from '../shared/task-cleanup.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { AddedRuntime, PROBES_DIRECTORY, type AddedRuntimeComponents } from './added-runtime.ts'
import { CdiDevices } from './cdi-devices.ts'
import { Remapping } from './remapping.ts'
import { WASM, type RuntimeDefinition, type RuntimeOptions } from './runtime-definition.ts'
import type { BaseComponents } from '../../base/components.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

export interface RuntimesComponents extends BaseComponents {
  readonly dataDirectory: string
  /** Returns the executor that the node chose for itself, which may change while it is `none`. */
  readonly builtin: () => Executor
  readonly open: AddedRuntimeComponents['open']
}

/** Completes the sentence "the runtime cannot …". */
const ACTIONS: Readonly<Record<keyof Capabilities, string>> = {
  exec: 'run further programs in a container',
  attach: 'attach to a container',
  pause: 'pause a container',
  stats: 'report the processes and usage of a container',
  copy: 'give access to the files of a container',
  diff: 'track the changes in a container',
  update: 'change the limits of a running container',
  reload: 'replace the configs of a running container',
  security: 'describe its confinement',
}

/** The directory of the remapped test task. No runtime can have this name. */
const USERNS_PROBE = '_userns'

type Selection = Pick<TaskSpec, 'RunOptions'>

export class Runtimes implements TaskLifecycle, AsyncDisposable {
  readonly remapping: Remapping
  readonly cdi: CdiDevices
  readonly #components: RuntimesComponents
  readonly #defaultName: string | undefined
  readonly #offered: readonly AddedRuntime[]
  /** Runtimes that are no longer offered, but still have tasks. */
  readonly #retired: AddedRuntime[] = []
  readonly #listeners = new Listeners()
  /** Calls `listener` when a description may have changed. Returns a function that unsubscribes. */
  readonly onChange = this.#listeners.subscribe
  readonly #pauseWatches = new Set<{ readonly directory: string; wasPaused: boolean }>()

  constructor(components: RuntimesComponents, options: RuntimeOptions) {
    const { added, defaultName, remap, cdiDirectories } = options
    this.#components = components
    this.#defaultName = defaultName
    this.#offered = [...added, WASM].map((definition) => this.#create(definition))
    const probeDirectory = join(components.dataDirectory, PROBES_DIRECTORY, USERNS_PROBE)
    const onChange = (): void => this.#listeners.notify()
    this.remapping = new Remapping({ ...components, probeDirectory, onChange }, remap)
    this.cdi = new CdiDevices(cdiDirectories)
  }

  get builtin(): Executor {
    return this.#components.builtin()
  }

  /** The runtime of tasks that name none. */
  get defaultName(): string {
    return this.#defaultName ?? builtinRuntimeName(this.builtin)
  }

  /** The name of the default runtime, unless it is known to run ordinary containers. */
  get defaultSandbox(): string | undefined {
    const added = this.#offered.find(({ definition }) => definition.name === this.#defaultName)
    return added?.report.isolation === 'container' ? undefined : added?.definition.name
  }

  get logs(): TaskLogs {
    return this.builtin.logs
  }

  /** Tries the runtimes that the operator has added. WebAssembly is tried by its first task. */
  async probe(): Promise<void> {
    const added = this.#offered.filter(({ definition }) => definition !== WASM)
    const probed = [...added, ...(this.remapping.isDefault ? [this.remapping] : [])]
    // The other runtimes remove what an interrupted test has left when they are tested again.
    const names = [USERNS_PROBE, ...this.#offered.map(({ definition }) => definition.name)]
    const cleanup = this.removeProbes(names).catch((error: unknown) => {
      this.#components.log.warn({ err: error }, 'cannot remove the test task of a former runtime')
    })
    await Promise.all([cleanup, ...probed.map((item) => item.probe())])
  }

  /** Returns the fields of the node's description that list its runtimes. */
  describe(): Pick<
    NodeDescription,
    'runtimes' | 'defaultRuntime' | 'remapsByDefault' | 'remapProblem'
  > {
    const runtimes = this.#available().map(({ report }) => report)
    return {
      ...(runtimes.length === 0 ? {} : { runtimes }),
      ...(this.#defaultName === undefined ? {} : { defaultRuntime: this.#defaultName }),
      ...this.remapping.describe(),
    }
  }

  /** Whether the node has a runtime of this name, working or not. */
  offers(name: string): boolean {
    const isAdded = this.#available().some(({ definition }) => definition.name === name)
    return isAdded || name === builtinRuntimeName(this.builtin)
  }

  /**
   * Returns the executor that would run a task, after trying it if necessary.
   * @throws INVALID_ARGUMENT if the node has no such runtime, UNAVAILABLE if it does not work
   */
  async select(spec: Selection): Promise<Executor> {
    return (await this.#find(spec)?.ready()) ?? this.builtin
  }

  /**
   * Returns the name of the runtime for a task's next run. A standalone container names its runtime
   * unless it was created with the built-in one, so a later default does not apply to it.
   */
  nameFor({ task, local }: { readonly task: Task; readonly local?: object | undefined }): string {
    const implied = local === undefined ? this.defaultName : builtinRuntimeName(this.builtin)
    return task.spec.RunOptions?.runtime ?? implied
  }

  /** Whether the runtime that would run a task has failed its latest test. */
  isFailing(spec: Selection): boolean {
    return this.#find(spec)?.report.state === 'failed'
  }

  /** Returns the executor that prepared the task in `directory`. */
  async of(directory: string): Promise<Executor> {
    return (await (await this.#owner(directory))?.executor()) ?? this.builtin
  }

  /** Returns the name of the runtime that prepared the task in `directory`. */
  async nameOf(directory: string): Promise<string> {
    return (await this.#owner(directory))?.definition.name ?? builtinRuntimeName(this.builtin)
  }

  /** Returns undefined unless the task is prepared or running in a user namespace. */
  idMappingOf(directory: string): Promise<IdMapping | undefined> {
    return readIdMapping(directory)
  }

  /** Returns a capability of the task's runtime. @throws UNAVAILABLE if it lacks it */
  async require<Name extends keyof Capabilities>(
    directory: string,
    name: Name,
  ): Promise<Capabilities[Name]> {
    return requireCapability(await this.of(directory), name)
  }

  /** Returns false if the task is not running, or its runtime cannot pause tasks. */
  async isFrozen(directory: string): Promise<boolean> {
    return (await (await this.of(directory)).capabilities.pause?.isFrozen(directory)) ?? false
  }

  async setFrozen(directory: string, isFrozen: boolean): Promise<void> {
    const pause = await this.require(directory, 'pause')
    for (const watch of this.#pauseWatches) watch.wasPaused ||= watch.directory === directory
    await pause.setFrozen(directory, isFrozen)
  }

  /** Notices whether the task is paused or resumed, until the result is disposed of. */
  watchPauses(directory: string): Disposable & { readonly wasPaused: boolean } {
    const dispose = (): void => void this.#pauseWatches.delete(watch)
    const watch = { directory, wasPaused: false, [Symbol.dispose]: dispose }
    this.#pauseWatches.add(watch)
    return watch
  }

  /** Runs a task's health check, which fails if its runtime cannot run further programs. */
  async check(directory: string, options: CheckOptions): Promise<CheckResult> {
    const executor = await this.of(directory)
    const output = missingCapabilityText(executor, 'exec')
    const result = await executor.capabilities.exec?.check(directory, options)
    return result ?? { exitCode: undefined, output, hasExited: () => true }
  }

  async prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void> {
    const { directory } = plan
    const runtime = this.#find({ RunOptions: { runtime: this.nameFor(plan) } })
    const executor = (await runtime?.ready()) ?? this.builtin
    const complete = await this.cdi.apply(await this.remapping.apply(plan, executor), executor)
    if ((await this.#owner(directory)) !== runtime) {
      await this.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
      await this.release(directory)
      await rm(join(directory, RUNTIME_FILE), { force: true })
    }
    try {
      await (runtime ?? this.builtin).prepare(complete, options)
    } catch (error) {
      if (!options.signal.aborted) await runtime?.recheck(error)
      throw error
    }
  }

  async start(plan: TaskPlan): ReturnType<TaskLifecycle['start']> {
    const executor = await this.of(plan.directory)
    const started = await executor.start(plan).catch(async (error: unknown) => {
      await (await this.#owner(plan.directory))?.recheck(error)
      throw error
    })
    if (existsSync(join(plan.directory, ID_MAPPING_FILE))) {
      const { Staging } = await import('../userns/staging.ts')
      new Staging(plan.directory).close()
    }
    return started
  }

  /** @throws STORAGE_CORRUPT if a live process has an unknown runtime; `stop` still ends it */
  async inspect(directory: string): Promise<ProcessState> {
    const path = join(directory, RUNTIME_FILE)
    if (existsSync(path) && (await this.#owner(directory)) === undefined) {
      // The built-in runtime would report that the container has exited, and leave it running.
      const identity = await new TaskFiles(directory).readProcess()
      if (identity !== undefined && isAlive(identity))
        throw damagedFileError(path, 'restart the container')
    }
    return (await this.of(directory)).inspect(directory)
  }

  async wait(directory: string, options: WaitOptions): Promise<TaskExit> {
    return (await this.of(directory)).wait(directory, options)
  }

  async signal(directory: string, signalNumber: number): Promise<void> {
    await (await this.of(directory)).signal(directory, signalNumber)
  }

  async stop(directory: string, options: StopRequest): Promise<void> {
    await (await this.of(directory)).stop(directory, options)
  }

  async release(directory: string): Promise<void> {
    await (await this.of(directory)).release(directory)
  }

  async remove(directory: string): Promise<void> {
    await (await this.of(directory)).remove(directory)
  }

  /** Removes the test tasks of an earlier daemon. Only `exceptions` may be under test. */
  async removeProbes(exceptions: readonly string[] = []): Promise<void> {
    const root = join(this.#components.dataDirectory, PROBES_DIRECTORY)
    for (const name of existsSync(root) ? await readdir(root) : []) {
      // A runtime may have further directories, named NAME+PURPOSE.
      if (exceptions.includes(name.replace(/\+.*/, ''))) continue
      await removeProbes(this, join(root, name))
      await removeTree(join(root, name))
    }
  }

  /** Stops trying runtimes. Tasks keep running. */
  async [Symbol.asyncDispose](): Promise<void> {
    const probed = [...this.#offered, ...this.#retired, this.remapping]
    await Promise.all(probed.map((item) => item.close()))
  }

  /** WebAssembly modules run in the built-in runtime's containers. */
  #available(): readonly AddedRuntime[] {
    const hasContainers = this.builtin.isolation === 'container'
    return this.#offered.filter(({ definition }) => hasContainers || definition !== WASM)
  }

  /** Returns undefined for the built-in runtime. @throws INVALID_ARGUMENT */
  #find(spec: Selection): AddedRuntime | undefined {
    const name = resolveRuntimeName(spec, this)
    const available = this.#available()
    const added = available.find(({ definition }) => definition.name === name)
    const builtinName = builtinRuntimeName(this.builtin)
    if (added !== undefined || name === builtinName) return added
    const names = [builtinName, ...available.map(({ definition }) => definition.name)].join(', ')
    const advice =
      name === 'nvidia' ? 'use --gpus all instead' : 'to add one, see "skein daemon --help"'
    const message = `runtime "${name}": this node has no such runtime, only ${names}; ${advice}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }

  async #owner(directory: string): Promise<AddedRuntime | undefined> {
    const path = join(directory, RUNTIME_FILE)
    const stored = existsSync(path) ? await readJsonFile(path) : undefined
    if (!isRecord(stored)) return undefined
    const known = [...this.#offered, ...this.#retired].find(({ definition }) =>
      isDeepStrictEqual(definition, stored),
    )
    if (known !== undefined) return known
    // The cast is safe because only `AddedRuntime` writes the file.
    const retired = this.#create(stored as unknown as RuntimeDefinition)
    this.#retired.push(retired)
    return retired
  }

  #create(definition: RuntimeDefinition): AddedRuntime {
    const onChange = (): void => this.#listeners.notify()
    const remove = (directory: string): Promise<void> => this.remove(directory)
    return new AddedRuntime({ ...this.#components, remove, onChange }, definition)
  }
}

/** @throws UNAVAILABLE if the executor lacks the capability */
export function requireCapability<Name extends keyof Capabilities>(
  executor: Executor,
  name: Name,
): Capabilities[Name] {
  const capability: Capabilities[Name] | undefined = executor.capabilities[name]
  if (capability !== undefined) return capability
  throw new SwarmError('UNAVAILABLE', missingCapabilityText(executor, name))
}

function missingCapabilityText(executor: Executor, name: keyof Capabilities): string {
  const subject = executor.hasNetwork
    ? `the runtime "${builtinRuntimeName(executor)}"`
    : 'this node runs tasks without containers, so it'
  return `${subject} cannot ${ACTIONS[name]}`
}
