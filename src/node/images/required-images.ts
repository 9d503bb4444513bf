/**
 * Tells the image store, which opens before this node is in a swarm, which images are required.
 * - The swarm requires the images of all services, of their previous specs (for rollback), and of
 *   all unfinished tasks. A possibly stale replica is never used, because pruning from an old list
 *   could remove the only copy of an image that a new service needs.
 * - Managers also require the images of the stacks' rollback points, and of the version that each
 *   channel has applied, on which its next delta builds.
 * - A worker requires the images of its unfinished tasks and the copies assigned to it
 *   (`store/tables/image-copies.ts`), and may not fetch any others. Older releases do not send
 *   their store index and could be denied an image they need, so workers may fetch anything while
 *   such a node is in the swarm.
 */
import { ignoreCode, isSwarmError } from '../../base/errors.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import type { ImageAccess } from '../../image/swarm-interfaces.ts'
import type { RequiredReferences } from '../../image/gc/retention.ts'
import { features } from '../../store/features.ts'
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { stopsBeforeDownload } from '../../store/specs/service-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'

/** Timeout for the leader to confirm that this replica is up to date. */
const READ_TIMEOUT_MS = 2_000

/** How long a request waits for this replica to catch up. The peer gives up after 3 s. */
const CATCH_UP_TIMEOUT_MS = 2_000

/** The part of the swarm that image retention depends on. */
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

/**
 * The image store is opened before the swarm and the containers, so both functions return undefined
 * early in start-up.
 */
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

  /**
   * Whether layer blobs must be kept for peers whose release cannot transfer unpacked layers. True
   * outside a swarm, because this node may later join one with older releases.
   */
  get needsBlobs(): boolean {
    const store = this.#swarm()?.member?.store
    return store === undefined || !features(store).layerTransfer
  }

  neededBy(nodeId: string): ReadonlySet<string> | undefined {
    const store = this.#swarm()?.member?.store
    // Requests can arrive while this node is still resuming its membership.
    if (store === undefined) return new Set()
    if (!features(store).restrictedImageAccess) return undefined
    if (store.get('nodes', nodeId)?.spec.Role === 'manager') return undefined
    return new Set([
      ...unfinishedTaskImages(store.find('tasks', 'nodeId', nodeId)),
      ...assignedCopies(store, nodeId),
    ])
  }

  async waitForIndex(index: number): Promise<void> {
    using limit = deadline(this.#clock, CATCH_UP_TIMEOUT_MS, 'replica')
    await this.#swarm()
      ?.member?.store.waitForIndex(index, { signal: limit.signal })
      .catch(ignoreCode('TIMED_OUT'))
  }

  /**
   * Reads the references of the required images. Returns undefined outside a swarm, or if no leader
   * confirms the read.
   */
  readonly read: RequiredReferences = async () => {
    const { member, attachment } = this.#swarm() ?? {}
    if (member?.raft.leader === undefined || attachment === undefined) return undefined
    try {
      const { store, nodeId } = member
      return await member.raft.read(
        // Include this node's own tasks and containers, which the swarm may not know about yet.
        () => {
          const required = requiredImages(
            store,
            attachment.agent.tasks(),
            store.get('nodes', nodeId),
          )
          const containers = this.#standaloneContainers()?.list() ?? []
          const containerImages = containers.map(({ local }) => local.imageId)
          return new Set([...required, ...assignedCopies(store, nodeId), ...containerImages])
        },
        { timeoutMs: READ_TIMEOUT_MS },
      )
    } catch (error) {
      if (isSwarmError(error)) return undefined
      throw error
    }
  }
}

/** Returns the references of the image copies assigned to a node. */
function assignedCopies(store: StoreView, nodeId: string): readonly string[] {
  return store.find('imageCopies', 'nodeId', nodeId).map(({ image }) => image)
}

/**
 * Returns the references of the images that services or tasks require on `node`. If a service stops
 * its tasks before a download, a worker may delete the old image to make room for the new one.
 */
export function requiredImages(
  store: Pick<StoreView, 'list'>,
  ownTasks: readonly Pick<Task, 'spec' | 'status' | 'desiredState'>[],
  node?: Pick<Node, 'spec'>,
): Set<string> {
  const references = new Set<string>()
  const optedOut = new Set<string>()
  for (const { id, spec, previousSpec, canary } of store.list('services')) {
    references.add(spec.TaskTemplate.ContainerSpec.Image)
    if (node?.spec.Role === 'worker' && stopsBeforeDownload(spec.Labels) && !canary)
      optedOut.add(id)
    else if (previousSpec !== undefined) {
      references.add(previousSpec.TaskTemplate.ContainerSpec.Image)
    }
  }
  const tasks = store.list('tasks').filter(({ serviceId }) => !optedOut.has(serviceId))
  for (const { spec, lateSince } of tasks) {
    if (lateSince !== undefined) references.add(spec.ContainerSpec.Image)
  }
  const ofStacks = node?.spec.Role === 'worker' ? [] : stackImages(store)
  return new Set([...references, ...ofStacks, ...unfinishedTaskImages([...tasks, ...ownTasks])])
}

function stackImages(store: Pick<StoreView, 'list'>): readonly string[] {
  const followed = new Set(store.list('channels').map(({ spec }) => spec.Name))
  const bundles = store.list('bundles').filter(({ name }) => followed.has(name))
  const records = [...bundles, ...bundles.flatMap(({ previous }) => previous ?? [])]
  return [
    ...records.flatMap(({ images }) => images.map((digest) => `image@${digest}`)),
    ...store.list('deploymentData').flatMap(({ images = [] }) => images),
  ]
}

/** Returns the image references of the tasks that are running or may run again. */
function unfinishedTaskImages(
  tasks: readonly Pick<Task, 'spec' | 'status' | 'desiredState'>[],
): ReadonlySet<string> {
  const isFinished = ({ status, desiredState }: (typeof tasks)[number]): boolean =>
    isTerminal(status.state) && compareTaskStates(desiredState, 'running') > 0
  const unfinished = tasks.filter((task) => !isFinished(task))
  return new Set(unfinished.map(({ spec }) => spec.ContainerSpec.Image))
}
