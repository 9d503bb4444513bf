/** Gathers the image, networks and decrypted settings from which a task's plan is built. */
import type { Images, RegistryCredentials } from '../image/interfaces.ts'
import { resourceVariables } from '../store/specs/generic-resources.ts'
import type { Task } from '../store/tables/tasks.ts'
import { assertRuntimeSuits, usesWasm } from '../store/specs/wasm-tasks.ts'
import type { Secret } from '../store/tables/secrets.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import type { StoreView } from '../store/view.ts'
import { cannotEncryptError, noBridgesError } from '../runtime/network-errors.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import { buildPlan, selectExecutor, taskNetworking, type TaskContext } from './task-plan.ts'

export interface PlannerComponents {
  readonly store: StoreView
  readonly images: Images
  readonly runtimes: Runtimes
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

export interface PlannerOptions {
  readonly nodeId: string
  /** Returns the DNS server for newly started containers, or undefined to use the host's. */
  readonly resolver?: () => Promise<string | undefined>
}

export class TaskPlanner {
  readonly #components: PlannerComponents
  readonly #options: PlannerOptions

  constructor(components: PlannerComponents, options: PlannerOptions) {
    this.#components = components
    this.#options = options
  }

  async plan(record: TaskRecord, directory: string, signal: AbortSignal): Promise<TaskPlan> {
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
    const resolver = await this.#options.resolver?.()
    const nameservers =
      resolver === undefined ? (container.DNSConfig?.Nameservers ?? []) : [resolver]
    const attachment =
      taskNetworking(task, node, {
        nameservers,
        networkOf: (id) => store.get('networks', id),
        ingress: store.list('networks').find(({ spec }) => spec.Ingress === true),
      }) ?? record.networking
    if (attachment?.isEncrypted === true && !hasNetwork) throw cannotEncryptError(task.id)
    if (attachment?.bridges !== undefined && !hasNetwork) throw noBridgesError(task.id)
    const networking = hasNetwork ? attachment : undefined
    const context = this.context(task)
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
  context(task: Task): TaskContext {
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
}
