/**
 * Manages all standalone containers (`docker run`), whether or not the node is in a swarm. They are
 * stored in the node's data directory (`container-record.ts`), so they are not affected when the
 * node joins or leaves a swarm or when the daemon stops. Each container runs independently
 * (`container.ts`).
 */
import { isDeepStrictEqual } from 'node:util'
import { wallTimeText } from '../../base/clock.ts'
import { preconditionError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { Listeners } from '../../base/listeners.ts'
import type {
  AttachableNetworks,
  EndpointRequest,
  LocalNetworks,
} from '../../network/local/local-network.ts'
import type { NodeVolumes } from '../../store/specs/local-volume.ts'
import { ReadWriteLock } from '../../base/read-write-lock.ts'
import { Semaphore } from '../../base/semaphore.ts'
import type { EventSink } from '../../base/event-log.ts'
import type { Images, ReadyImage } from '../../image/interfaces.ts'
import type {
  ContainerCandidate,
  ContainerChanges,
  ContainerGate,
  ContainerLifecycle,
  ContainerCreateRequest,
  CreateOptions,
  StandaloneContainerState,
  StopOptions,
} from '../../runtime/standalone-container.ts'
import { usesWasm } from '../../store/specs/wasm-tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { START_CONCURRENCY_DEFAULT } from '../../agent/agent.ts'
import { commandLine } from '../../runtime/shared/command-line.ts'
import { CONCURRENT_CHECKS_MAX } from '../../agent/health/health-monitor.ts'
import type { OpenPortReader } from '../../agent/health/listening.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import type { TaskVolumes } from '../../agent/runner-components.ts'
import { assertMountsConfined, existingCandidate } from './container-admission.ts'
import { applyChanges, changesLimits } from './container-changes.ts'
import { imageDefaults, prepareImage } from './container-image.ts'
import { containerPlan } from './container-plan.ts'
import { ContainerDirectories, type ContainerDefinition } from './container-record.ts'
import {
  createVolumes,
  removeUnusedVolumes,
  volumeNames,
  withInheritedMounts,
} from './container-volumes.ts'
import { chooseName } from './container-name.ts'
import { StandaloneContainer, type ContainerComponents } from './container.ts'
import type { OpenRoot } from '../open-root.ts'
import { buildFileAccessPlan } from './stopped-rootfs.ts'
import { withSharedLabel } from './shared-label.ts'
import { withRuntime } from './container-runtime.ts'
import { RunNetworks } from './run-networks.ts'
import { describeNetworks } from './event-networks.ts'
import { namespaceMakerFor, withUserNamespace } from './container-userns.ts'
import type { BaseComponents } from '../../base/components.ts'
import { ownerFinder } from './namespace-owner.ts'
import { cleanUp, type CleanUpComponents } from '../../host/clean-ups.ts'
import type { PortHolderOf } from '../../base/port-holder.ts'

const ID_BYTES = 32

interface StandaloneContainersComponents extends BaseComponents, CleanUpComponents {
  readonly runtimes: Runtimes
  readonly images: Images
  readonly volumes: NodeVolumes & TaskVolumes & VolumeClaims
  /** If omitted, containers can only use the network modes `host` and `none`. */
  readonly networks?: LocalNetworks | undefined
  /** If omitted, containers cannot join swarm networks. */
  readonly overlays?: AttachableNetworks | undefined
  readonly events: EventSink
  /** Returns this node's tasks, whose networks containers can join. */
  readonly tasks?: () => readonly Task[]
  readonly disk?: ContainerComponents['runner']['disk']
  readonly limitations?: ContainerComponents['runner']['limitations']
  /** If omitted, open ports are read from `/proc`. */
  readonly openPorts?: OpenPortReader | undefined
  readonly portHolderOf?: PortHolderOf | undefined
}

/** Keeps volumes from being removed while a stopped container uses them. */
interface VolumeClaims {
  claim(containerId: string, names: readonly string[]): Promise<void>
}

/** A container as it appears in the list. */
interface ListedContainer {
  readonly id: string
  readonly name: string
  readonly task: Task
  readonly local: StandaloneContainerState
}

/** The standalone containers of one node. */
export class StandaloneContainers implements ContainerLifecycle, AsyncDisposable {
  readonly #components: StandaloneContainersComponents
  readonly #directories: ContainerDirectories
  readonly #networks: RunNetworks
  readonly #containers = new Map<string, StandaloneContainer>()
  /** Names that are reserved by a create or rename in progress. */
  readonly #reservedNames = new Set<string>()
  readonly #creationLock = new ReadWriteLock()
  readonly #listeners = new Listeners<[id: string]>()
  readonly onChange = this.#listeners.subscribe
  readonly #stopping = new AbortController()
  readonly #containerComponents: ContainerComponents

  private constructor(components: StandaloneContainersComponents, dataDirectory: string) {
    const { runtimes, clock, log, openPorts, volumes, networks, overlays } = components
    const { signal } = this.#stopping
    this.#components = components
    this.#directories = new ContainerDirectories(dataDirectory)
    const findOwner = ownerFinder(dataDirectory, () => this.list(), components.tasks)
    this.#networks = new RunNetworks(
      { networks, overlays, runtimes, directories: this.#directories, findOwner },
      (reference) => this.#find(reference),
    )
    this.#containerComponents = {
      runtimes,
      directories: this.#directories,
      networks,
      overlays,
      clock,
      log,
      signal,
      runner: {
        runtimes,
        clock,
        log,
        openPorts,
        portHolderOf: components.portHolderOf,
        volumes,
        signal,
        disk: components.disk,
        limitations: components.limitations,
        keepsUnhealthy: true,
        // No service routes connections to these containers, and they have no predecessor task.
        store: { index: 0, get: () => undefined },
        slots: new Semaphore(START_CONCURRENCY_DEFAULT),
        startSlots: new Semaphore(START_CONCURRENCY_DEFAULT),
        checkSlots: new Semaphore(CONCURRENT_CHECKS_MAX),
        files: () => [],
        predecessorReleased: () => Promise.resolve(),
      },
      plan: (definition, record, stopped) => this.#plan(definition, record, stopped),
      onChange: (id) => this.#listeners.notify(id),
      random: components.random,
      events: components.events,
      onAutoRemove: (id) => this.#autoRemove(id),
    }
  }

  /** Loads the containers in a data directory and resumes them. */
  static async open(
    components: StandaloneContainersComponents,
    dataDirectory: string,
  ): Promise<StandaloneContainers> {
    const containers = new StandaloneContainers(components, dataDirectory)
    await containers.#resume()
    return containers
  }

  /** Stops managing the containers but leaves them running. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopping.abort(new SwarmError('SHUTTING_DOWN', 'containers: the daemon is stopping'))
    await Promise.all([...this.#containers.values()].map((container) => container.settled()))
  }

  list(): readonly ListedContainer[] {
    return [...this.#containers.values()].map(({ id, definition, task, snapshot }) => {
      return { id, name: definition.name, task, local: snapshot }
    })
  }

  /** Returns the directory by which executors identify a container. */
  directoryOf(id: string): string {
    return this.#directories.path(id)
  }

  /** Opens the files of a container in any state. */
  async openRoot(id: string, withMounts: boolean): Promise<OpenRoot> {
    const container = this.#get(id)
    const { definition } = container
    const { signal } = this.#stopping
    this.#assertCanRunContainers()
    const image = await this.#imageOf(definition, signal)
    const directory = this.directoryOf(id)
    return container.files.open(
      buildFileAccessPlan(definition, { image, directory, withMounts }),
      withMounts,
    )
  }

  #imageOf({ image, request }: ContainerDefinition, signal: AbortSignal): Promise<ReadyImage> {
    return this.#components.images.ensure(image, { signal, wantsWasm: usesWasm(request.spec) })
  }

  async create(request: ContainerCreateRequest, options: CreateOptions): Promise<string> {
    return await this.#withReservedName(request.name, (name) =>
      this.#creationLock.shared(() => this.#create({ ...request, name }, options)),
    )
  }

  withCreationPaused<T>(work: () => Promise<T>): Promise<T> {
    return this.#creationLock.exclusive(work)
  }

  /** Reserves a name while `use` runs. @throws INVALID_ARGUMENT, ALREADY_EXISTS */
  async #withReservedName<T>(requested: string, use: (name: string) => Promise<T>): Promise<T> {
    const name = this.#chooseName(requested)
    this.#reservedNames.add(name)
    try {
      return await use(name)
    } finally {
      this.#reservedNames.delete(name)
    }
  }

  async #create(request: ContainerCreateRequest, options: CreateOptions): Promise<string> {
    const { clock, images, random, runtimes, volumes } = this.#components
    this.#assertCanRunContainers()
    const container = withSharedLabel(runtimes, request, (reference) => this.#find(reference))
    const runtime = await withRuntime(runtimes, await withUserNamespace(runtimes, request))
    const { id: image, image: ready } = await prepareImage(images, request.spec, options)
    const { config } = ready
    const network = this.#networks.resolve(request.network)
    const inherited = request.volumesFrom.flatMap((reference) => this.#inheritedMounts(reference))
    const Mounts = withInheritedMounts(container.Mounts ?? [], inherited)
    const complete = { ...request, spec: { ...runtime, ContainerSpec: { ...container, Mounts } } }
    await options.gate?.admit({ request: complete, image: ready, isNew: true })
    const { mounts, ownVolumes } = await createVolumes(volumes, Mounts, config.volumes)
    const id = Buffer.from(random.bytes(ID_BYTES)).toString('hex')
    const Labels = { ...config.labels, ...container.Labels }
    const spec = { ...runtime, ContainerSpec: { ...container, Labels, Mounts: mounts } }
    const definition: ContainerDefinition = {
      id,
      name: request.name,
      image,
      imageId: image,
      ownVolumes,
      createdAt: wallTimeText(clock.wallMs()),
      request: { ...request, spec, network: this.#networks.withExposed(network, config) },
      command: commandLine(config, container),
      defaults: imageDefaults(config),
    }
    await this.#directories.writeDefinition(definition)
    await this.#claimVolumes(definition)
    const created = new StandaloneContainer(definition, undefined, this.#containerComponents)
    this.#containers.set(id, created)
    created.events.emit('create')
    this.#listeners.notify(id)
    return id
  }

  async #claimVolumes(definition: ContainerDefinition): Promise<void> {
    const names = volumeNames(definition)
    if (names.length > 0) await this.#components.volumes.claim(definition.id, names)
  }

  async start(id: string, gate?: ContainerGate): Promise<boolean> {
    const container = this.#get(id)
    if (!container.isAlive) await this.#admit(container, gate)
    return container.start()
  }

  async #admit(container: StandaloneContainer, gate: ContainerGate | undefined): Promise<void> {
    const { definition } = container
    const allowedPaths = await gate?.admit(await this.#candidate(definition))
    if (isDeepStrictEqual(allowedPaths, definition.allowedPaths)) return
    await container.redefine(() => Promise.resolve({ allowedPaths }))
  }

  async #candidate(definition: ContainerDefinition): Promise<ContainerCandidate> {
    const image = await this.#imageOf(definition, this.#stopping.signal)
    return existingCandidate(definition, image, this.directoryOf(definition.id))
  }

  async stop(id: string, options?: StopOptions): Promise<boolean> {
    return this.#get(id).stop(options)
  }

  /** Must be called before a user's signal is sent to the container. */
  onSignal(id: string, signalName: string): void {
    this.#get(id).onSignal(signalName)
  }

  async restart(id: string, options: StopOptions = {}, gate?: ContainerGate): Promise<void> {
    await this.#admit(this.#get(id), gate)
    await this.#get(id).restart(options)
  }

  async remove(
    id: string,
    options: { readonly isForced: boolean; readonly withVolumes: boolean },
  ): Promise<void> {
    const container = this.#get(id)
    if (container.isAlive && !options.isForced) {
      const advice = 'Stop the container before attempting removal or force remove'
      throw preconditionError(`You cannot remove a running container ${id}. ${advice}`)
    }
    await container.remove()
    await this.#forget(container, options.withVolumes)
  }

  async rename(id: string, name: string): Promise<void> {
    const container = this.#get(id)
    if (name === '') {
      throw invalidArgument('Neither old nor new names may be empty')
    }
    let oldName = ''
    await this.#withReservedName(name, (newName) =>
      container.redefine((definition) => {
        oldName = `/${definition.name}`
        return Promise.resolve({ name: newName })
      }),
    )
    await this.#networks.rename(container.definition)
    container.events.emit('rename', { oldName })
  }

  get confinement(): ContainerLifecycle['confinement'] {
    return this.#components.runtimes.builtin.capabilities.security?.confinement ?? {}
  }

  get enforcedLimits(): ContainerLifecycle['enforcedLimits'] {
    return this.#components.runtimes.builtin.enforcedLimits ?? new Set()
  }

  async update(id: string, changes: ContainerChanges, gate?: ContainerGate): Promise<void> {
    const container = this.#get(id)
    await container.redefine(async (definition) => {
      const request = applyChanges(definition.request, changes)
      // A restart policy starts the container without asking, so it is admitted like a start.
      const isRestarted = (changes.restart?.name ?? 'no') !== 'no'
      if (isRestarted) await gate?.admit(await this.#candidate({ ...definition, request }))
      else gate?.checkLimits(definition.request, { ...request, name: definition.name })
      if (container.isAlive && changesLimits(changes)) {
        const limits = { resources: request.spec.Resources, kernel: request.local.limits }
        const update = await this.#components.runtimes.require(this.directoryOf(id), 'update')
        await update.updateLimits(this.directoryOf(id), limits)
      }
      return { request }
    })
    container.events.emit('update')
  }

  async connect(id: string, endpoint: EndpointRequest): Promise<void> {
    await this.#networks.connect(this.#get(id), endpoint)
  }

  async disconnect(id: string, networkId: string): Promise<void> {
    await this.#networks.disconnect(this.#get(id), networkId)
  }

  async #resume(): Promise<void> {
    const { found, unreadable } = await this.#directories.recover(this.#components.log)
    for (const path of unreadable.map((id) => this.#directories.path(id)))
      await cleanUp(this.#components, path, () => this.#components.runtimes.remove(path))
    for (const { definition, state } of found) {
      this.#containers.set(
        definition.id,
        new StandaloneContainer(definition, state, this.#containerComponents),
      )
    }
    for (const container of this.#containers.values()) await this.#recover(container)
    for (const container of this.#containers.values()) container.resume()
  }

  /** Repairs the effects of a crash or a power cut. A failure affects only this container. */
  async #recover(container: StandaloneContainer): Promise<void> {
    try {
      await this.#claimVolumes(container.definition)
      if (!container.hasUnfinishedRun) await container.closeAbandonedFiles()
    } catch (error) {
      const fields = { container: container.id, err: error }
      this.#components.log.error(fields, 'cannot recover the volumes and files of a container')
    }
  }

  /**
   * Throws unless this node runs real containers, because plain processes keep no files between
   * runs.
   * @throws UNAVAILABLE
   */
  #assertCanRunContainers(): void {
    const { isolation, reason } = this.#components.runtimes.builtin
    if (isolation === 'container') return
    const advice = 'Services can run here as plain processes (`skein daemon --isolation copy`)'
    throw new SwarmError('UNAVAILABLE', `this node cannot run containers: ${reason}. ${advice}`)
  }

  /**
   * Finds the image, fetching it from another node if needed. It is never pulled from a registry
   * here, because clients request that pull themselves.
   */
  async #plan(
    definition: ContainerDefinition,
    _record: TaskRecord,
    signal: AbortSignal,
  ): Promise<TaskPlan> {
    this.#assertCanRunContainers()
    const image = await this.#imageOf(definition, signal)
    await assertMountsConfined(this.#components.volumes, definition)
    const create = await namespaceMakerFor(this.#components.runtimes, definition.request)
    const networking = await this.#networks.attach(definition, create)
    const { events, task } = this.#get(definition.id)
    events.emitAttached(describeNetworks(this.#containerComponents, definition), task)
    return containerPlan(definition, {
      ...networking,
      image,
      directory: this.directoryOf(definition.id),
    })
  }

  #inheritedMounts(reference: string): NonNullable<Task['spec']['ContainerSpec']['Mounts']> {
    const [name = '', mode = 'rw'] = reference.split(':')
    const mounts = this.#find(name).task.spec.ContainerSpec.Mounts ?? []
    return mode === 'ro' ? mounts.map((mount) => ({ ...mount, ReadOnly: true })) : mounts
  }

  #chooseName(requested: string): string {
    const all = [...this.#containers.values()]
    const findNameOwner = (name: string): string | undefined =>
      all.find(({ definition }) => definition.name === name)?.id ??
      (this.#reservedNames.has(name) ? 'another' : undefined)
    return chooseName(this.#components.random, requested, findNameOwner)
  }

  #find(reference: string): StandaloneContainer {
    const all = [...this.#containers.values()]
    const found =
      this.#containers.get(reference) ??
      all.find(({ definition }) => definition.name === reference) ??
      all.find(({ id }) => reference !== '' && id.startsWith(reference))
    if (found !== undefined) return found
    throw new SwarmError('NOT_FOUND', `No such container: ${reference}`)
  }

  #get(id: string): StandaloneContainer {
    const found = this.#containers.get(id)
    if (found !== undefined) return found
    throw new SwarmError('NOT_FOUND', `No such container: ${id}`)
  }

  async #autoRemove(id: string): Promise<void> {
    const container = this.#containers.get(id)
    if (container === undefined) return
    await container.discard()
    await this.#forget(container, true)
  }

  async #forget(container: StandaloneContainer, withVolumes: boolean): Promise<void> {
    const { id, definition } = container
    // Two requests may remove the container concurrently.
    if (!this.#containers.delete(id)) return
    if (withVolumes) await removeUnusedVolumes(this.#components.volumes, definition.ownVolumes)
    container.events.emit('destroy')
    this.#listeners.notify(id)
  }
}
