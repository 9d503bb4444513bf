/** Answers a manager's checks. A check changes nothing here, except that it fetches an image. */
import { existsSync } from 'node:fs'
import { selectExecutor } from '../../../agent/task-plan.ts'
import type { NodeContainers } from '../../../containers/interfaces.ts'
import { decodeRegistryAuth } from '../../../api/images/registry-auth.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import { sourceOfSlot } from '../../../control/state/slot-spec.ts'
import type { VolumeUse } from '../../../control/transfers/interfaces.ts'
import { bytesAboveReserve } from '../../../host/disk-space.ts'
import type { Images, LookupOptions, ReadyImage } from '../../../image/interfaces.ts'
import type { Runtimes } from '../../../runtime/classes/runtimes.ts'
import { truncateReportText } from '../../../store/report-limits.ts'
import { isApiSocket } from '../../../store/specs/mount-options.ts'
import type { MountSpec } from '../../../store/specs/spec.ts'
import { expandMount, templateValues } from '../../../store/specs/task-templates.ts'
import { assertRuntimeSuits, usesWasm } from '../../../store/specs/wasm-tasks.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import type { VolumeStore } from '../../../volumes/volume-store.ts'
import type { AdmissionHook } from '../../../node/admission/admission-hook.ts'
import { type CheckRequest, CONTAINERS_MAX, trialTask } from './check-messages.ts'
import type { Verdict, TaskRequest } from './check-messages.ts'

export interface CheckServerComponents {
  readonly member: Pick<SwarmMember, 'nodeId' | 'store' | 'mountsOf' | 'credentialsOf'>
  readonly images: Pick<Images, 'ensure' | 'find'>
  readonly runtimes: Runtimes
  readonly volumes: VolumeStore
  readonly containers: Pick<NodeContainers, 'list'>
  readonly admission: Pick<AdmissionHook, 'tryOut'>
  readonly checkHostPorts: (task: Task) => Promise<void>
}

const LACKS_IMAGE = new SwarmError('NOT_FOUND', 'image: this node has yet to fetch it')

export class CheckServer {
  readonly #components: CheckServerComponents

  constructor(components: CheckServerComponents) {
    this.#components = components
  }

  /** @throws ABORTED */
  async answer(request: CheckRequest, signal: AbortSignal): Promise<unknown> {
    if (request.type === 'volumes') return await this.#volumeUse(request.names)
    return await this.#judge(request, signal)
  }

  async #judge(request: TaskRequest, signal: AbortSignal): Promise<Verdict> {
    const { store, nodeId } = this.#components.member
    await store.waitForIndex(request.index, { signal })
    const stored = store.get('services', request.serviceId)
    const service = stored && sourceOfSlot(store, stored, request.slot)
    if (service?.specVersion !== request.specVersion)
      throw new SwarmError('ABORTED', 'the service has changed during the check')
    const task = { ...trialTask(service, { ...request, nodeId }), ...request.keys }
    try {
      await this.#tryOut(task, request, signal)
      return { type: 'accepted' }
    } catch (error) {
      signal.throwIfAborted()
      if (error === LACKS_IMAGE) return { type: 'lacks-image' }
      if (!isSwarmError(error) || error.code === 'SHUTTING_DOWN') throw error
      return { type: 'rejected', reason: truncateReportText(errorText(error)) }
    }
  }

  /** Takes the agent's steps towards starting a task, as far as they leave no trace. */
  async #tryOut(task: Task, { mayFetch }: TaskRequest, signal: AbortSignal): Promise<void> {
    const { member, admission, runtimes, checkHostPorts } = this.#components
    const { store } = member
    const [node, service] = [store.get('nodes', task.nodeId), store.get('services', task.serviceId)]
    const values = templateValues({ task, node, service })
    const Mounts = member.mountsOf(task).map((mount) => expandMount(mount, values))
    await admission.tryOut(task, signal, async () => {
      await selectExecutor(runtimes, task, signal)
      await checkHostPorts(task)
      for (const mount of Mounts) assertBindSource(mount)
      const image = await this.#image(task, mayFetch, signal)
      assertRuntimeSuits(task.spec, image, 'service')
      const spec = { ...task.spec, ContainerSpec: { ...task.spec.ContainerSpec, Mounts } }
      return { task: { ...task, spec }, image }
    })
  }

  async #image(task: Task, mayFetch: boolean, signal: AbortSignal): Promise<ReadyImage> {
    const { images, member } = this.#components
    const { ContainerSpec: container, ImageLookup: lookup = 'legacy' } = task.spec
    if (!mayFetch && (await images.find(container.Image)) === undefined) throw LACKS_IMAGE
    const credentials = decodeRegistryAuth(member.credentialsOf(task) ?? '')
    const options: LookupOptions = {
      signal,
      credentials,
      lookup,
      isRepeated: true,
      wantsWasm: usesWasm(task.spec),
    }
    try {
      return await images.ensure(container.Image, options)
    } catch (error) {
      // The node may have only some of the image's layers.
      throw mayFetch ? error : LACKS_IMAGE
    }
  }

  async #volumeUse(names: readonly string[]): Promise<VolumeUse> {
    const { volumes, containers } = this.#components
    const ids = await volumes.activeUsers(names)
    const users = containers
      .list()
      .filter(({ task }) => ids.includes(task.id))
      .toSorted((a, b) => Number(a.local === undefined) - Number(b.local === undefined))
    return {
      containers: users.slice(0, CONTAINERS_MAX).map(({ task, name }) => ({ id: task.id, name })),
      freeBytes: Math.max(0, Math.floor(await bytesAboveReserve(volumes.copies.root))),
    }
  }
}

/** @throws INVALID_ARGUMENT */
function assertBindSource({ Type: type, Source: source = '', BindOptions }: MountSpec): void {
  if (type !== 'bind' || BindOptions?.CreateMountpoint === true) return
  if (existsSync(source) || isApiSocket(source)) return
  throw new SwarmError('INVALID_ARGUMENT', `bind source path does not exist: ${source}`)
}
