/**
 * Decides which nodes hold copies of images, so that losing the only node with an image cannot stop
 * a service permanently. Each image that a service needs is kept on {@link COPIES_MIN} nodes,
 * including {@link MANAGERS_MIN} managers, provided that enough nodes have space.
 *
 * An image that was loaded on a manager or fetched for a task counts as a copy. The leader requests
 * any missing copies through rows in `imageCopies`, so nothing is written while there are enough
 * copies. Managers are preferred, because they are allowed to have every image anyway. Next come
 * workers that could run the service's tasks. Workers that the service's constraints exclude get an
 * image only if it would otherwise exist on a single node. A node at a site that lacks the image
 * comes after those that need no uplink to get it. Ties are broken by a hash of node and image
 * (rendezvous hashing), which spreads images evenly and makes every leader choose the same nodes.
 */
import type { TimeSlices } from '../../base/time-slices.ts'
import { features } from '../../store/features.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import { HolderSurvey, type ImageStatus, type ImageHolders } from '../../store/image-holders.ts'
import { imageCopyId, imageKey, type ImageCopy } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { compareTaskStates } from '../../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { isCanaryNode, isOnTrial, unpromotedSpec } from '../model/canaries.ts'
import { meetsPlatforms } from '../model/eligible-nodes.ts'

export const MANAGERS_MIN = 2
export const COPIES_MIN = 3

/** With fewer copies than this, losing one node loses the image. */
const REDUNDANT_COPIES_MIN = 2

/**
 * The planner stops requesting copies of an image once this many nodes have rejected it for lack of
 * space. Further requests would only fill the Raft log.
 */
export const REJECTIONS_MAX = 20

/** The planner's inputs other than the store. */
interface CopyContext {
  /** Wall-clock time, because prefetched images have an absolute expiry time. */
  readonly wallMs: number
  /** Whether a node has been down for so long that its copies do not count. */
  readonly isLost: (nodeId: string) => boolean
}

type Slices = Pick<TimeSlices, 'maybeYield'>

/** An image and the task templates that use it. */
interface NeededImage {
  readonly image: string
  readonly templates: readonly TaskSpec[]
  /** The specs in which the image has not been promoted beyond the canaries. */
  readonly trials: readonly ServiceSpec[]
}

/**
 * Returns the actions that bring the copies to the desired state. The result is empty once that
 * state is reached. The store may change between time slices, so the caller must plan again after
 * any commit.
 */
export async function planCopies(
  store: StoreView,
  context: CopyContext,
  slices: Slices,
): Promise<readonly Action[]> {
  const nodes = store.list('nodes')
  const { needed, holders } = await surveyImages(store, nodes, slices)
  const isRequired = ({ nodeId, image, keptUntil }: ImageCopy): boolean =>
    store.get('nodes', nodeId) !== undefined &&
    (needed.has(imageKey(image)) || Date.parse(keptUntil ?? '') > context.wallMs)
  const actions = store
    .list('imageCopies')
    .filter((copy) => !isRequired(copy))
    .map(({ id, meta }): Action => {
      return { type: 'remove', table: 'imageCopies', id, version: meta.version }
    })
  const state = { store, context, nodes, managers: nodes.filter(isManager), holders }
  for (const entry of needed.values()) {
    if (actions.length >= TRANSACTION_ACTIONS_MAX) break
    actions.push(...chooseNodes(state, entry).map((node) => createAction(node.id, entry.image)))
    await slices.maybeYield(nodes.length)
  }
  return actions.slice(0, TRANSACTION_ACTIONS_MAX)
}

function createAction(nodeId: string, image: string): Action {
  const id = imageCopyId(nodeId, image)
  const object = { id, nodeId, image, state: 'wanted', message: '' } as const
  return { type: 'create', table: 'imageCopies', object }
}

/**
 * Finds the images used by services, by their rollback specs, or by tasks that should be
 * running, and the nodes that hold them. Both are keyed by {@link imageKey}.
 */
async function surveyImages(
  store: StoreView,
  nodes: readonly Node[],
  slices: Slices,
): Promise<{ needed: ReadonlyMap<string, NeededImage>; holders: ImageHolders }> {
  const needed = new Map<string, { image: string; templates: TaskSpec[]; trials: ServiceSpec[] }>()
  const addTemplate = (template: TaskSpec, trial?: ServiceSpec): void => {
    const image = template.ContainerSpec.Image
    const known = needed.get(imageKey(image)) ?? { image, templates: [], trials: [] }
    needed.set(imageKey(image), known)
    known.templates.push(template)
    if (trial !== undefined) known.trials.push(trial)
  }
  for (const service of store.list('services')) {
    const trial = unpromotedSpec(service)
    for (const spec of [service.spec, service.previousSpec])
      if (spec !== undefined) addTemplate(spec.TaskTemplate, spec === trial ? trial : undefined)
  }
  const known = new Set([...needed.values()].map(({ image }) => image))
  const survey = new HolderSurvey(store)
  // Unassigned tasks have an empty node ID.
  for (const nodeId of ['', ...nodes.map(({ id }) => id)]) {
    const tasks = store.find('tasks', 'nodeId', nodeId)
    for (const task of tasks) {
      survey.addTask(task)
      const { Image: image } = task.spec.ContainerSpec
      if (known.has(image) || compareTaskStates(task.desiredState, 'running') > 0) continue
      known.add(image)
      const service = store.get('services', task.serviceId)
      const trial = service && isOnTrial(service, task) ? service.spec : undefined
      if (!needed.has(imageKey(image))) addTemplate(task.spec, trial)
    }
    await slices.maybeYield(tasks.length)
  }
  return { needed, holders: survey.holders }
}

interface PlanningState {
  readonly store: StoreView
  readonly context: CopyContext
  readonly nodes: readonly Node[]
  readonly managers: readonly Node[]
  readonly holders: ImageHolders
}

/** Chooses the additional nodes that should get a copy. */
function chooseNodes(state: PlanningState, needed: NeededImage): readonly Node[] {
  const { nodes, managers, holders } = state
  const byNode = holders.get(imageKey(needed.image)) ?? new Map<string, ImageStatus>()
  const holding = holdingNodes(state, byNode)
  const counted = countedNodes(state, holding)
  const missing = COPIES_MIN - counted.length
  const missingManagers = MANAGERS_MIN - counted.filter(isManager).length
  const hasSource = holding.some((node) => isOnline(node) && byNode.get(node.id) === 'present')
  if (!hasSource) return choosePullers(state, needed, byNode)
  if (missing <= 0 && missingManagers <= 0) return []
  const rejections = [...byNode.values()].filter((status) => status === 'rejected').length
  if (rejections >= REJECTIONS_MAX) return []
  const isRedundant = counted.length >= REDUNDANT_COPIES_MIN
  let candidates = (missing > 0 ? nodes : managers)
    .filter((node) => isOnline(node) && !hasOrIsFetching(byNode, node))
    .filter((node) => isWithinCanaries(node, needed))
    .filter((node) => !isRedundant || isManager(node) || couldRun(node, needed))
    .filter((node) => canReceive(state, node, needed))
  const chosen: Node[] = []
  for (;;) {
    // Each choice may bring the image to another site, which changes the order of the rest.
    const sites = new Set(['', ...[...holding.filter(isOnline), ...chosen].map(siteOf)])
    const sorted = candidates
      .map((node) => ({ node, rank: sortKey(node, needed, { byNode, sites }) }))
      .toSorted((a, b) => (a.rank < b.rank ? -1 : 1))
      .map(({ node }) => node)
    const manager = chosen.length < missingManagers ? sorted.find(isManager) : undefined
    const next = manager ?? sorted[0]
    if (next === undefined) return chosen
    const isEligible = isManager(next) || couldRun(next, needed)
    const target = isEligible ? COPIES_MIN : REDUNDANT_COPIES_MIN
    if (manager === undefined && counted.length + chosen.length >= target) return chosen
    chosen.push(next)
    candidates = candidates.filter((node) => node !== next)
  }
}

/**
 * Asks the managers for an image from Docker Hub that a task could not get, because they may have
 * internet access that the task's node lacks.
 */
function choosePullers(
  state: PlanningState,
  needed: NeededImage,
  byNode: ReadonlyMap<string, ImageStatus>,
): readonly Node[] {
  const { image, templates } = needed
  const isFromHub = image.includes('@') && templates.some((spec) => spec.ImageLookup === 'hub')
  if (!isFromHub || ![...byNode.values()].includes('rejected')) return []
  return state.managers
    .filter((node) => isOnline(node) && !hasOrIsFetching(byNode, node))
    .filter((node) => canReceive(state, node, needed))
}

/** Returns the nodes that have the image or are fetching it. */
function holdingNodes({ store }: PlanningState, byNode: ReadonlyMap<string, ImageStatus>): Node[] {
  const nodes = [...byNode.keys()].flatMap((id) => store.get('nodes', id) ?? [])
  return nodes.filter((node) => hasOrIsFetching(byNode, node))
}

/**
 * Returns the nodes whose copies count towards the minimum. A node that is down still counts for a
 * while, so that restarting a node does not cause images to be copied. However, if fewer than two
 * nodes with the image are up, only those that are up count.
 */
function countedNodes({ context }: PlanningState, holding: readonly Node[]): readonly Node[] {
  const up = holding.filter(isOnline)
  return up.length < REDUNDANT_COPIES_MIN
    ? up
    : holding.filter((node) => isOnline(node) || !context.isLost(node.id))
}

/**
 * Whether the node supports the image's platform and has no request for the image yet. A node that
 * is out of space needs no new request, because it keeps retrying the existing one.
 */
function canReceive(
  { store }: PlanningState,
  node: Node,
  { image, templates }: NeededImage,
): boolean {
  const supportsPlatform = templates.some((spec) => meetsPlatforms({ spec }, node, features(store)))
  return supportsPlatform && store.get('imageCopies', imageCopyId(node.id, image)) === undefined
}

/** Returns a sort key. Lower keys are preferred. `sites` can get the image without an uplink. */
function sortKey(
  node: Node,
  needed: NeededImage,
  { byNode, sites }: { byNode: ReadonlyMap<string, ImageStatus>; sites: ReadonlySet<string> },
): string {
  const penalties = [
    !isManager(node) && !couldRun(node, needed),
    byNode.get(node.id) === 'rejected',
    byNode.get(node.id) !== 'former',
    !sites.has(siteOf(node)),
    !isManager(node),
  ]
  return `${penalties.map(Number).join('')} ${imageCopyId(node.id, needed.image)}`
}

/** An image that only canaries use does not cross the links to the other nodes. */
function isWithinCanaries(node: Node, { templates, trials }: NeededImage): boolean {
  return trials.length < templates.length || trials.some((spec) => isCanaryNode({ spec }, node))
}

/** Whether the constraints of any template that uses the image allow this node. */
function couldRun(node: Node, { templates }: NeededImage): boolean {
  return templates.some((template) => meetsPlacement(template, node))
}

function hasOrIsFetching(byNode: ReadonlyMap<string, ImageStatus>, { id }: Node): boolean {
  const status = byNode.get(id)
  return status === 'present' || status === 'fetching'
}

function isOnline({ status }: Node): boolean {
  return status.state === 'ready'
}

function isManager({ spec }: Node): boolean {
  return spec.Role === 'manager'
}
