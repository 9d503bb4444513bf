/**
 * Tells the image store, which opens before this node is in a swarm, which images are needed.
 * - The swarm needs those of all services, of their previous specs (for a rollback), and of all
 *   tasks that have not ended. A replica that may be stale is not used: deleting by an old list
 *   could remove the only copy of an image that a new service needs.
 * - A worker needs those of its tasks that have not ended, and those that the swarm wants a copy
 *   of there (`store/tables/image-copies.ts`), and may fetch no others. Releases that do not say
 *   how far their replica is could be refused what they need; while one of them is in the swarm,
 *   workers may fetch all.
 */
import { isSwarmError } from '../../../base/errors.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import type { Clock } from '../../../base/clock.ts'
import { deadline } from '../../../base/deadline.ts'
import type { ImageAccess } from '../../../image/swarm-ports.ts'
import type { RequiredReferences } from '../../../image/gc/retention.ts'
import { features } from '../../../store/features.ts'
import { compareTaskStates, isTerminal } from '../../../store/tables/tasks.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'

/** Milliseconds that the leader may take to confirm that this replica is not behind. */
const CONFIRM_MS = 2_000

/** Milliseconds that a question waits for this replica to catch up; its peer gives up after 3 s. */
const REACH_MS = 2_000

/** A membership, as far as images need it. */
export interface ImageSwarm {
  readonly member:
    | {
        readonly nodeId: string
        readonly store: StoreView
        readonly raft: Pick<SwarmMember['raft'], 'leader' | 'read'>
      }
    | undefined
  readonly attachment:
    | { readonly agent: { tasks(): readonly Pick<Task, 'spec' | 'status' | 'desiredState'>[] } }
    | undefined
}

interface StandaloneContainers {
  list(): readonly { readonly local: { readonly imageId: string } }[]
}

/** The image store opens first, so both functions return undefined early in start-up. */
interface RequiredImagesComponents {
  readonly clock: Clock
  readonly swarm: () => ImageSwarm | undefined
  readonly standaloneContainers: () => StandaloneContainers | undefined
}

export class RequiredImages implements ImageAccess {
  readonly #clock: Clock
  readonly #swarm: () => ImageSwarm | undefined
  readonly #standaloneContainers: () => StandaloneContainers | undefined

  constructor({ clock, swarm, standaloneContainers }: RequiredImagesComponents) {
    this.#clock = clock
    this.#swarm = swarm
    this.#standaloneContainers = standaloneContainers
  }

  get index(): number {
    return this.#swarm()?.member?.store.index ?? 0
  }

  /** Outside a swarm it is not known yet who will be in it. */
  get needsBlobs(): boolean {
    const store = this.#swarm()?.member?.store
    return store === undefined || !features(store).layerTransfer
  }

  neededBy(nodeId: string): ReadonlySet<string> | undefined {
    const store = this.#swarm()?.member?.store
    // The first questions may come while this node takes up its membership.
    if (store === undefined) return new Set()
    if (!features(store).restrictedImageAccess) return undefined
    if (store.get('nodes', nodeId)?.spec.Role === 'manager') return undefined
    return new Set([...imagesOf(store.find('tasks', 'nodeId', nodeId)), ...copiesOf(store, nodeId)])
  }

  async reach(index: number): Promise<void> {
    using limit = deadline(this.#clock, REACH_MS, 'replica')
    try {
      await this.#swarm()?.member?.store.waitForIndex(index, { signal: limit.signal })
    } catch (error) {
      if (!isSwarmError(error, 'TIMED_OUT')) throw error
    }
  }

  /** Undefined outside a swarm, and while no leader confirms anything. */
  readonly read: RequiredReferences = async () => {
    const { member, attachment } = this.#swarm() ?? {}
    if (member?.raft.leader === undefined || attachment === undefined) return undefined
    try {
      const { store, nodeId } = member
      return await member.raft.read(
        // What runs here may be unknown to the swarm still.
        () => {
          const wanted = wantedImages(store, attachment.agent.tasks())
          const containers = this.#standaloneContainers()?.list() ?? []
          const own = containers.map(({ local }) => local.imageId)
          return new Set([...wanted, ...copiesOf(store, nodeId), ...own])
        },
        { timeoutMs: CONFIRM_MS },
      )
    } catch (error) {
      if (isSwarmError(error)) return undefined
      throw error
    }
  }
}

/** References to images that the swarm wants a copy of on that node. */
function copiesOf(store: StoreView, nodeId: string): readonly string[] {
  return store.find('imageCopies', 'nodeId', nodeId).map(({ image }) => image)
}

/** References to images that services or tasks need. */
export function wantedImages(
  store: Pick<StoreView, 'list'>,
  ownTasks: readonly Pick<Task, 'spec' | 'status' | 'desiredState'>[],
): Set<string> {
  const references = new Set<string>()
  for (const { spec, previousSpec } of store.list('services')) {
    references.add(spec.TaskTemplate.ContainerSpec.Image)
    if (previousSpec !== undefined) {
      references.add(previousSpec.TaskTemplate.ContainerSpec.Image)
    }
  }
  return new Set([...references, ...imagesOf([...store.list('tasks'), ...ownTasks])])
}

/** References of the tasks that run or may run again. */
function imagesOf(
  tasks: readonly Pick<Task, 'spec' | 'status' | 'desiredState'>[],
): ReadonlySet<string> {
  const isOver = ({ status, desiredState }: (typeof tasks)[number]): boolean =>
    isTerminal(status.state) && compareTaskStates(desiredState, 'running') > 0
  const living = tasks.filter((task) => !isOver(task))
  return new Set(living.map(({ spec }) => spec.ContainerSpec.Image))
}
