/**
 * Who is to have copies of images, so that no service ends for good with the only node that had its
 * image: each image that a service needs lies on {@link COPIES_MIN} nodes, {@link MANAGERS_MIN} of
 * them managers, as far as there are so many with room.
 *
 * What managers loaded and what tasks brought counts; the leader asks for the rest by rows of
 * `imageCopies`, so nothing is written while there are enough. Managers come first, since they may
 * have every image anyway, then workers that could run the tasks. Others, which the user kept the
 * service away from, get an image only when it would else be lost with one node. Among equals a
 * hash of node and image decides (rendezvous hashing): it spreads images evenly, and every leader
 * chooses alike.
 */
import type { TaskSpec } from '../../store/specs/spec.ts'
import { imageHolders } from '../../store/image-holders.ts'
import type { Holding, ImageHolders } from '../../store/image-holders.ts'
import { imageCopyId, imageKey } from '../../store/tables/image-copies.ts'
import type { ImageCopy } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { compareTaskStates } from '../../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsConstraintTexts } from '../scheduler/constraints.ts'
import { meetsPlatforms } from '../scheduler/filters.ts'

export const MANAGERS_MIN = 2
export const COPIES_MIN = 3

/** With fewer copies, an image is lost with one node. */
const SAFE_MIN = 2

/** Nodes that are tried for an image though they have no room; more would only fill the log. */
export const REFUSALS_MAX = 20

/** What is known besides the store. */
interface CopyMoment {
  /** Wall clock: prefetched images are kept until a date. */
  readonly wallMs: number
  /** Whether a node has been down for so long that its copies do not count. */
  readonly isLost: (nodeId: string) => boolean
}

/** An image, and the templates of those who need it. */
interface NeededImage {
  readonly image: string
  readonly templates: readonly TaskSpec[]
}

/** What brings the copies nearer to what they should be; nothing when they are. */
export function planCopies(store: StoreView, moment: CopyMoment): readonly Action[] {
  const needed = neededImages(store)
  const isDue = ({ nodeId, image, keptUntil }: ImageCopy): boolean =>
    store.get('nodes', nodeId) !== undefined &&
    (needed.has(imageKey(image)) || Date.parse(keptUntil ?? '') > moment.wallMs)
  const removals = store
    .list('imageCopies')
    .filter((copy) => !isDue(copy))
    .map(({ id, meta }): Action => {
      return { type: 'remove', table: 'imageCopies', id, version: meta.version }
    })
  const scene = { store, moment, nodes: store.list('nodes'), holders: imageHolders(store) }
  const creations = [...needed.values()].flatMap((one) =>
    chooseNodes(scene, one).map((node) => creationOf(node.id, one.image)),
  )
  return [...removals, ...creations].slice(0, TRANSACTION_ACTIONS_MAX)
}

function creationOf(nodeId: string, image: string): Action {
  const id = imageCopyId(nodeId, image)
  const object = { id, nodeId, image, state: 'wanted', message: '' } as const
  return { type: 'create', table: 'imageCopies', object }
}

/**
 * Images of services, of the specs that a rollback returns to, and of tasks that are to run, each
 * by its {@link imageKey}.
 */
function neededImages(store: Pick<StoreView, 'list'>): ReadonlyMap<string, NeededImage> {
  const needed = new Map<string, { readonly image: string; readonly templates: TaskSpec[] }>()
  const note = (template: TaskSpec): void => {
    const image = template.ContainerSpec.Image
    const known = needed.get(imageKey(image))
    if (known === undefined) needed.set(imageKey(image), { image, templates: [template] })
    else known.templates.push(template)
  }
  for (const { spec, previousSpec } of store.list('services')) {
    note(spec.TaskTemplate)
    if (previousSpec !== undefined) note(previousSpec.TaskTemplate)
  }
  const known = new Set([...needed.values()].map(({ image }) => image))
  for (const { spec, desiredState } of store.list('tasks')) {
    const { Image: image } = spec.ContainerSpec
    if (known.has(image) || compareTaskStates(desiredState, 'running') > 0) continue
    known.add(image)
    if (!needed.has(imageKey(image))) note(spec)
  }
  return needed
}

interface Scene {
  readonly store: StoreView
  readonly moment: CopyMoment
  readonly nodes: readonly Node[]
  readonly holders: ImageHolders
}

/** Nodes that are to get a copy besides those that have one. */
function chooseNodes(scene: Scene, needed: NeededImage): readonly Node[] {
  const { nodes, holders } = scene
  const held = holders.get(imageKey(needed.image)) ?? new Map<string, Holding>()
  const counted = countedNodes(scene, held)
  const lacking = COPIES_MIN - counted.length
  const lackingManagers = MANAGERS_MIN - counted.filter(isManager).length
  const isSource = nodes.some((node) => isUp(node) && held.get(node.id) === 'present')
  if ((lacking <= 0 && lackingManagers <= 0) || !isSource) return []
  const refusals = [...held.values()].filter((holding) => holding === 'refused').length
  if (refusals >= REFUSALS_MAX) return []
  const candidates = nodes
    .filter((node) => (lacking > 0 || isManager(node)) && isUp(node) && !hasOrGets(held, node))
    .filter((node) => mayTake(scene, node, needed))
    .map((node) => ({ node, rank: rankOf(node, needed, held) }))
    .toSorted((a, b) => (a.rank < b.rank ? -1 : 1))
    .map(({ node }) => node)
  const chosen = candidates.filter(isManager).slice(0, Math.max(0, lackingManagers))
  for (const node of candidates.filter((one) => !chosen.includes(one))) {
    const isFit = isManager(node) || couldRun(node, needed)
    const wanted = isFit ? COPIES_MIN : SAFE_MIN
    if (counted.length + chosen.length < wanted) chosen.push(node)
  }
  return chosen
}

/**
 * Nodes whose copies count. One that is down is waited for, unless only one is left that is up: a
 * restart moves no images.
 */
function countedNodes(
  { nodes, moment }: Scene,
  held: ReadonlyMap<string, Holding>,
): readonly Node[] {
  const all = nodes.filter((node) => hasOrGets(held, node))
  const up = all.filter(isUp)
  return up.length < SAFE_MIN ? up : all.filter((node) => isUp(node) || !moment.isLost(node.id))
}

/** A node that was asked before and has no room is not asked twice: it goes on by itself. */
function mayTake({ store }: Scene, node: Node, { image, templates }: NeededImage): boolean {
  const fits = templates.some((spec) => meetsPlatforms({ spec }, node))
  return fits && store.get('imageCopies', imageCopyId(node.id, image)) === undefined
}

/** Lower ones first. */
function rankOf(node: Node, needed: NeededImage, held: ReadonlyMap<string, Holding>): string {
  const faults = [
    !isManager(node) && !couldRun(node, needed),
    held.get(node.id) === 'refused',
    held.get(node.id) !== 'former',
    !isManager(node),
  ]
  return `${faults.map(Number).join('')} ${imageCopyId(node.id, needed.image)}`
}

/** Whether the constraints of somebody who needs the image allow its tasks there. */
function couldRun(node: Node, { templates }: NeededImage): boolean {
  return templates.some(({ Placement }) => meetsConstraintTexts(Placement?.Constraints, node))
}

function hasOrGets(held: ReadonlyMap<string, Holding>, { id }: Node): boolean {
  const holding = held.get(id)
  return holding === 'present' || holding === 'coming'
}

function isUp({ status }: Node): boolean {
  return status.state === 'ready'
}

function isManager({ spec }: Node): boolean {
  return spec.Role === 'manager'
}
