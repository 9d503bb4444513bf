/**
 * All containers of this node alone (`docker run`), in a swarm or not. They live in the node's data
 * directory (`container-record.ts`), so that neither a swarm that it joins or leaves nor the
 * daemon's end touches them; each goes its own way (`local-container.ts`).
 */
import { wallTimeText } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import type {
  AttachableNetworks,
  EndpointRequest,
  LocalNetworks,
} from '../../network/local/local-network.ts'
import type { NodeVolumes } from '../../store/specs/local-volume.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { Semaphore } from '../../base/semaphore.ts'
import type { Images, ImageSummary, ReadyImage } from '../../image/ports.ts'
import type {
  ContainerChanges,
  ContainerEvent,
  ContainerLifecycle,
  ContainerCreateRequest,
  ImageDefaults,
  StandaloneContainerState,
  StopOptions,
} from '../../runtime/standalone-container.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { START_CONCURRENCY_DEFAULT } from '../../agent/agent.ts'
import { commandLine } from '../../runtime/shared/command-line.ts'
import { CHECKS_AT_ONCE_MAX } from '../../agent/health/health-monitor.ts'
import type { OpenPortReader } from '../../agent/health/listening.ts'
import type { Executor, TaskPlan } from '../../runtime/executor.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import type { TaskVolumes } from '../../agent/task-runner.ts'
import { namedVolumes } from '../../volumes/volume-users.ts'
import { applyChanges, changesLimits } from './container-changes.ts'
import { containerPlan } from './container-plan.ts'
import { ContainerDirectories } from './container-record.ts'
import type { ContainerDefinition } from './container-record.ts'
import { nameVolumes, removeUnused, withMountsOf } from './container-volumes.ts'
import { inventName } from './generated-name.ts'
import { LocalContainer } from './local-container.ts'
import type { ContainerParts } from './local-container.ts'
import { filesPlan } from './stopped-rootfs.ts'
import type { OpenRoot } from './stopped-rootfs.ts'
import { RunNetworks } from './run-networks.ts'

const ID_BYTES = 32
const NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]+$/

/** What containers of one node are built from. */
interface LocalContainersComponents {
  readonly executor: Executor
  readonly images: Images
  readonly volumes: NodeVolumes & TaskVolumes & VolumeClaims
  /** Absent: containers have the node's network or none. */
  readonly networks?: LocalNetworks | undefined
  /** Absent: they are on no network of the swarm. */
  readonly overlays?: AttachableNetworks | undefined
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Absent: the kernel's files say which ports are open. */
  readonly openPorts?: OpenPortReader | undefined
}

/** Keeps volumes from being removed while a container that does not run has them. */
interface VolumeClaims {
  claim(containerId: string, names: readonly string[]): Promise<void>
}

/** A container as others see it. */
interface ListedContainer {
  readonly id: string
  readonly name: string
  readonly task: Task
  readonly local: StandaloneContainerState
}

/** See the module. */
export class LocalContainers implements ContainerLifecycle, AsyncDisposable {
  readonly #components: LocalContainersComponents
  readonly #directories: ContainerDirectories
  readonly #networks: RunNetworks
  readonly #containers = new Map<string, LocalContainer>()
  /** Names that containers are being created with or renamed to. */
  readonly #reserved = new Set<string>()
  readonly #listeners = new Set<(id: string) => void>()
  readonly #eventListeners = new Set<(event: ContainerEvent) => void>()
  readonly #stopping = new AbortController()
  readonly #parts: ContainerParts

  private constructor(components: LocalContainersComponents, dataDirectory: string) {
    const { executor, clock, log, openPorts, volumes, networks, overlays } = components
    const { signal } = this.#stopping
    this.#components = components
    this.#directories = new ContainerDirectories(dataDirectory)
    this.#networks = new RunNetworks(
      { networks, overlays, directories: this.#directories },
      (reference) => this.#find(reference).task,
    )
    this.#parts = {
      executor,
      directories: this.#directories,
      networks,
      overlays,
      clock,
      log,
      signal,
      runner: {
        executor,
        clock,
        log,
        openPorts,
        volumes,
        signal,
        keepsUnhealthy: true,
        // No service sends connections here, and no task comes before it.
        store: { index: 0, get: () => undefined },
        slots: new Semaphore(START_CONCURRENCY_DEFAULT),
        checkSlots: new Semaphore(CHECKS_AT_ONCE_MAX),
        files: () => [],
        predecessorReleased: () => Promise.resolve(),
      },
      plan: (definition, record, stopped) => this.#plan(definition, record, stopped),
      onChange: (id) => this.#tell(id),
      onEvent: (event) => {
        for (const listener of this.#eventListeners) listener(event)
      },
      onOver: (id) => this.#onOver(id),
    }
  }

  /** Finds the containers of a data directory, and goes on with them. */
  static async open(
    components: LocalContainersComponents,
    dataDirectory: string,
  ): Promise<LocalContainers> {
    const containers = new LocalContainers(components, dataDirectory)
    await containers.#resume()
    return containers
  }

  /** Containers go on. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopping.abort(new SwarmError('SHUTTING_DOWN', 'containers: the daemon is ending'))
    await Promise.all([...this.#containers.values()].map((container) => container.settled()))
  }

  list(): readonly ListedContainer[] {
    return [...this.#containers.values()].map(({ id, definition, task, facts }) => {
      return { id, name: definition.name, task, local: facts }
    })
  }

  /** Where a container's files are, as executors know it. */
  directoryOf(id: string): string {
    return this.#directories.path(id)
  }

  /** The files of a container that does not run; undefined when it does. */
  async openRoot(id: string, withMounts: boolean): Promise<OpenRoot | undefined> {
    const container = this.#get(id)
    const { definition } = container
    const { signal } = this.#stopping
    this.#assertContainers()
    const image = await this.#components.images.ensure(definition.image, { signal })
    const directory = this.directoryOf(id)
    return container.openRoot(filesPlan(definition, { image, directory, withMounts }))
  }

  async create(
    wish: ContainerCreateRequest,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<string> {
    return await this.#withName(wish.name, (name) => this.#create({ ...wish, name }, signal))
  }

  /** Reserves a name while `use` runs. @throws INVALID_ARGUMENT, ALREADY_EXISTS */
  async #withName<T>(asked: string, use: (name: string) => Promise<T>): Promise<T> {
    const name = this.#nameFor(asked)
    this.#reserved.add(name)
    try {
      return await use(name)
    } finally {
      this.#reserved.delete(name)
    }
  }

  async #create(wish: ContainerCreateRequest, signal: AbortSignal): Promise<string> {
    const { clock, images, random, volumes } = this.#components
    const { ContainerSpec: container } = wish.spec
    this.#assertContainers()
    const summary = await this.#imageOf(container.Image, signal)
    const network = this.#networks.checked(wish.network)
    const image = summary.id
    const { config } = await images.ensure(image, { signal })
    const inherited = wish.volumesFrom.flatMap((reference) => this.#mountsOf(reference))
    const { mounts, ownVolumes } = await nameVolumes(
      volumes,
      withMountsOf(container.Mounts ?? [], inherited),
      config.volumes,
    )
    const id = Buffer.from(random.bytes(ID_BYTES)).toString('hex')
    const Labels = { ...config.labels, ...container.Labels }
    const spec = { ...wish.spec, ContainerSpec: { ...container, Labels, Mounts: mounts } }
    const definition: ContainerDefinition = {
      id,
      name: wish.name,
      image,
      imageId: summary.id,
      ownVolumes,
      createdAt: wallTimeText(clock.wallMs()),
      wish: { ...wish, spec, network: this.#networks.withExposed(network, config) },
      command: commandLine(config, container),
      defaults: defaultsOf(config),
    }
    await this.#directories.define(definition)
    await this.#claimVolumes(definition)
    const made = new LocalContainer(definition, undefined, this.#parts)
    this.#containers.set(id, made)
    made.tell('create')
    this.#tell(id)
    return id
  }

  async #claimVolumes({ id, wish }: ContainerDefinition): Promise<void> {
    const names = namedVolumes(wish.spec.ContainerSpec.Mounts).map(({ Source = '' }) => Source)
    if (names.length > 0) await this.#components.volumes.claim(id, names)
  }

  async start(id: string): Promise<boolean> {
    return this.#get(id).start()
  }

  async stop(id: string, wish?: StopOptions): Promise<boolean> {
    return this.#get(id).stop(wish)
  }

  async restart(id: string, wish: StopOptions = {}): Promise<void> {
    await this.#get(id).restart(wish)
  }

  async remove(
    id: string,
    options: { readonly isForced: boolean; readonly withVolumes: boolean },
  ): Promise<void> {
    const container = this.#get(id)
    if (container.isAlive && !options.isForced) {
      const advice = 'Stop the container before attempting removal or force remove'
      const message = `You cannot remove a running container ${id}. ${advice}`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    await container.remove()
    await this.#forget(container, options.withVolumes)
  }

  async rename(id: string, name: string): Promise<void> {
    const container = this.#get(id)
    if (name === '') {
      throw new SwarmError('INVALID_ARGUMENT', 'Neither old nor new names may be empty')
    }
    let oldName = ''
    await this.#withName(name, (newName) =>
      container.redefine((definition) => {
        oldName = `/${definition.name}`
        return Promise.resolve({ name: newName })
      }),
    )
    await this.#networks.rename(container.definition)
    container.tell('rename', { oldName })
  }

  async update(id: string, changes: ContainerChanges): Promise<void> {
    const container = this.#get(id)
    await container.redefine(async (definition) => {
      const wish = applyChanges(definition.wish, changes)
      if (container.isAlive && changesLimits(changes)) {
        const limits = { resources: wish.spec.Resources, kernel: wish.local.limits }
        await this.#components.executor.limit?.(this.directoryOf(id), limits)
      }
      return { wish }
    })
    container.tell('update')
  }

  async connect(id: string, endpoint: EndpointRequest): Promise<void> {
    await this.#networks.connect(this.#get(id), endpoint)
  }

  async disconnect(id: string, networkId: string): Promise<void> {
    await this.#networks.disconnect(this.#get(id), networkId)
  }

  onChange(listener: (id: string) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  onEvent(listener: (event: ContainerEvent) => void): () => void {
    this.#eventListeners.add(listener)
    return () => this.#eventListeners.delete(listener)
  }

  async #resume(): Promise<void> {
    const { found, unreadable } = await this.#directories.list()
    for (const id of unreadable) await this.#removeUnreadable(id)
    for (const { definition, state } of found) {
      this.#containers.set(definition.id, new LocalContainer(definition, state, this.#parts))
    }
    for (const container of this.#containers.values()) await this.#recover(container)
    for (const container of this.#containers.values()) container.resume()
  }

  /** Repairs what a crash or a power cut can leave. A failure affects only this container. */
  async #recover(container: LocalContainer): Promise<void> {
    try {
      await this.#claimVolumes(container.definition)
      if (!container.hasUnfinishedRun) await container.closeAbandonedFiles()
    } catch (error) {
      const fields = { container: container.id, err: errorText(error) }
      this.#components.log.error(fields, 'cannot recover the volumes and files of a container')
    }
  }

  async #removeUnreadable(id: string): Promise<void> {
    const { executor, log } = this.#components
    try {
      await executor.remove(this.#directories.path(id))
    } catch (error) {
      log.error(
        { container: id, err: errorText(error) },
        'cannot remove what is left of a container',
      )
    }
  }

  /** Plain processes keep no files from one start to the next. @throws UNAVAILABLE */
  #assertContainers(): void {
    const { isolation, reason } = this.#components.executor
    if (isolation === 'container') return
    const advice = 'Services can run here as plain processes (`skein daemon --isolation copy`)'
    throw new SwarmError('UNAVAILABLE', `this node cannot run containers: ${reason}. ${advice}`)
  }

  /** Another node's image is fetched here; what a registry has, the client pulls by itself. */
  async #imageOf(reference: string, signal: AbortSignal): Promise<ImageSummary> {
    const { images } = this.#components
    const here = await images.find(reference)
    if (here !== undefined) return here
    const known = await images.resolve(reference, { signal }).catch(() => undefined)
    if (known !== undefined && known.manifest === undefined) {
      await images.ensure(reference, { signal })
      const fetched = await images.find(reference)
      if (fetched !== undefined) return fetched
    }
    throw new SwarmError('NOT_FOUND', `No such image: ${reference}`)
  }

  async #plan(
    definition: ContainerDefinition,
    _record: TaskRecord,
    signal: AbortSignal,
  ): Promise<TaskPlan> {
    this.#assertContainers()
    const image: ReadyImage = await this.#components.images.ensure(definition.image, { signal })
    const place = await this.#networks.placeOf(definition)
    return containerPlan(definition, {
      ...place,
      image,
      directory: this.directoryOf(definition.id),
    })
  }

  #mountsOf(reference: string): NonNullable<Task['spec']['ContainerSpec']['Mounts']> {
    const [name = '', mode = 'rw'] = reference.split(':')
    const mounts = this.#find(name).task.spec.ContainerSpec.Mounts ?? []
    return mode === 'ro' ? mounts.map((mount) => ({ ...mount, ReadOnly: true })) : mounts
  }

  #nameFor(asked: string): string {
    const all = [...this.#containers.values()]
    const holderOf = (name: string): string | undefined =>
      all.find(({ definition }) => definition.name === name)?.id ??
      (this.#reserved.has(name) ? 'another' : undefined)
    const name = asked.replace(/^\//, '')
    if (name === '') {
      return inventName(this.#components.random, (one) => holderOf(one) !== undefined)
    }
    if (!NAME.test(name)) {
      const message = `Invalid container name (${name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed`
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    const holder = holderOf(name)
    if (holder === undefined) return name
    const message =
      `Conflict. The container name "/${name}" is already in use by container "${holder}". ` +
      'You have to remove (or rename) that container to be able to reuse that name.'
    throw new SwarmError('ALREADY_EXISTS', message)
  }

  #find(reference: string): LocalContainer {
    const all = [...this.#containers.values()]
    const found =
      this.#containers.get(reference) ??
      all.find(({ definition }) => definition.name === reference) ??
      all.find(({ id }) => reference !== '' && id.startsWith(reference))
    if (found !== undefined) return found
    throw new SwarmError('NOT_FOUND', `No such container: ${reference}`)
  }

  #get(id: string): LocalContainer {
    const found = this.#containers.get(id)
    if (found !== undefined) return found
    throw new SwarmError('NOT_FOUND', `No such container: ${id}`)
  }

  async #onOver(id: string): Promise<void> {
    const container = this.#containers.get(id)
    if (container === undefined) return
    await container.discard()
    await this.#forget(container, true)
  }

  async #forget(container: LocalContainer, withVolumes: boolean): Promise<void> {
    const { id, definition } = container
    // Two may remove it at once.
    if (!this.#containers.delete(id)) return
    if (withVolumes) await removeUnused(this.#components.volumes, definition.ownVolumes)
    container.tell('destroy')
    this.#tell(id)
  }

  #tell(id: string): void {
    for (const listener of this.#listeners) listener(id)
  }
}

function defaultsOf(config: ReadyImage['config']): ImageDefaults {
  const { env, entrypoint, command, workingDirectory, user, exposedPorts } = config
  return { env, entrypoint, command, workingDirectory, user, exposedPorts }
}
