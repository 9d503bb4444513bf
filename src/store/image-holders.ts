/** Derives from the replicated store which nodes have which images. */
import { imageKey, type CopyState } from './tables/image-copies.ts'
import { compareTaskStates, type Task, type TaskState } from './tables/tasks.ts'
import type { StoreView } from './view.ts'

/**
 * The status of an image on a node, in ascending order of certainty: the node once had the image,
 * is fetching it, could not store it, or has it.
 */
const IMAGE_STATUSES = ['former', 'fetching', 'rejected', 'present'] as const

/** The status of an image on a node. See {@link IMAGE_STATUSES}. */
export type ImageStatus = (typeof IMAGE_STATUSES)[number]

/** Maps each image's {@link imageKey} to its status on each node, by node ID. */
export type ImageHolders = ReadonlyMap<string, ReadonlyMap<string, ImageStatus>>

const STATUS_BY_COPY_STATE: Readonly<Record<CopyState, ImageStatus>> = {
  wanted: 'fetching',
  present: 'present',
  full: 'rejected',
}

/** A task only becomes ready once its node has the image. */
const STATUS_BY_TASK_STATE: Readonly<Partial<Record<TaskState, ImageStatus>>> = {
  assigned: 'fetching',
  accepted: 'fetching',
  preparing: 'fetching',
  ready: 'present',
  starting: 'present',
  running: 'present',
  complete: 'former',
  shutdown: 'former',
  failed: 'former',
  rejected: 'rejected',
}

/** Combines all sources: images that managers loaded, the images of tasks, and image copies. */
export function imageHolders(store: Pick<StoreView, 'get' | 'list'>): ImageHolders {
  const survey = new HolderSurvey(store)
  for (const task of store.list('tasks')) survey.addTask(task)
  return survey.holders
}

/** Builds {@link ImageHolders} one task at a time, starting from the other sources. */
export class HolderSurvey {
  readonly #store: Pick<StoreView, 'get'>
  readonly #holders = new Map<string, Map<string, ImageStatus>>()
  /**
   * The same inner maps as in `#holders`, cached by image reference because thousands of tasks may
   * share one reference.
   */
  readonly #byReference = new Map<string, Map<string, ImageStatus>>()

  constructor(store: Pick<StoreView, 'get' | 'list'>) {
    this.#store = store
    for (const { digest, nodeId } of store.list('imageNames')) {
      this.#record(digest, nodeId, 'present')
    }
    for (const { image, nodeId, state } of store.list('imageCopies')) {
      this.#record(image, nodeId, STATUS_BY_COPY_STATE[state])
    }
  }

  get holders(): ImageHolders {
    return this.#holders
  }

  addTask(task: Task): void {
    const imageStatus = imageStatusOf(task)
    if (imageStatus === undefined) return
    this.#record(task.spec.ContainerSpec.Image, task.nodeId, imageStatus)
  }

  #record(reference: string, nodeId: string, imageStatus: ImageStatus): void {
    if (this.#store.get('nodes', nodeId) === undefined) return
    const nodes = this.#byReference.get(reference) ?? this.#addReference(reference)
    const existing = nodes.get(nodeId)
    const isMoreCertain =
      existing === undefined ||
      IMAGE_STATUSES.indexOf(imageStatus) > IMAGE_STATUSES.indexOf(existing)
    if (isMoreCertain) nodes.set(nodeId, imageStatus)
  }

  #addReference(reference: string): Map<string, ImageStatus> {
    const key = imageKey(reference)
    const nodes = this.#holders.get(key) ?? new Map<string, ImageStatus>()
    this.#holders.set(key, nodes)
    this.#byReference.set(reference, nodes)
    return nodes
  }
}

/** Returns what a task's state implies about the image on its node. */
export function imageStatusOf({ status, desiredState }: Task): ImageStatus | undefined {
  const imageStatus = STATUS_BY_TASK_STATE[status.state]
  const isAbandoned = imageStatus === 'fetching' && compareTaskStates(desiredState, 'running') > 0
  return isAbandoned ? undefined : imageStatus
}
