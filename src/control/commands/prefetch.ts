/**
 * Images that users bring to nodes before a service needs them: copies like those that the leader
 * asks for (`copy-plan.ts`), which stay for a while though nothing needs them yet.
 */
import { SwarmError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { imageCopyId, imageKey } from '../../store/tables/image-copies.ts'
import type { ImageCopy } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsConstraints, parseConstraints } from '../scheduler/constraints.ts'
import { meetsPlatforms } from '../scheduler/filters.ts'

/** How long a prefetched image stays when no service comes: a week, to prepare an update. */
export const PREFETCH_KEPT_MS = 7 * 24 * 60 * 60 * 1000

/** Copies that the swarm keeps account of: 3 MB on each node. */
const IMAGE_COPIES_MAX = 10_000

/** Nodes on which tasks of this template could be. @throws INVALID_ARGUMENT */
export function nodesFor(store: StoreView, template: TaskSpec): readonly Node[] {
  const constraints = parseConstraints(template.Placement?.Constraints ?? [])
  const isFit = (node: Node): boolean =>
    meetsConstraints(constraints, node) && meetsPlatforms({ spec: template }, node)
  return store.list('nodes').filter(isFit)
}

/**
 * As {@link nodesFor}, for a prefetch.
 * @throws INVALID_ARGUMENT for a malformed constraint, FAILED_PRECONDITION, RESOURCE_EXHAUSTED
 */
export function prefetchNodes(store: StoreView, template: TaskSpec): readonly Node[] {
  if (!features(store).imageCopies) {
    const message = 'image prefetch: not every node can do that yet; see `skein swarm upgrade`'
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  const nodes = nodesFor(store, template)
  if (nodes.length === 0) {
    const why = 'no node meets the constraints and runs a platform of the image'
    throw new SwarmError('FAILED_PRECONDITION', `image prefetch: ${why}`)
  }
  if (store.list('imageCopies').length + nodes.length <= IMAGE_COPIES_MAX) return nodes
  const advice = 'end some prefetches: skein image prefetch --cancel IMAGE'
  throw new SwarmError('RESOURCE_EXHAUSTED', `image prefetch: too many copies; ${advice}`)
}

/** The next transaction that makes these nodes have the image until then; empty: they all will. */
export function prefetchActions(
  store: StoreView,
  {
    image,
    nodes,
    keptUntil,
  }: Pick<ImageCopy, 'image'> & {
    readonly nodes: readonly Node[]
    readonly keptUntil: string
  },
): readonly Action[] {
  const due = nodes.flatMap(({ id: nodeId }): Action[] => {
    const id = imageCopyId(nodeId, image)
    const before = store.get('imageCopies', id)
    if (before?.keptUntil === keptUntil) return []
    if (before !== undefined) return [updateOf({ ...before, keptUntil })]
    const object = { id, nodeId, image, state: 'wanted', message: '', keptUntil } as const
    return [{ type: 'create', table: 'imageCopies', object }]
  })
  return due.slice(0, TRANSACTION_ACTIONS_MAX)
}

/** What was prefetched of an image, which is named as it was then, with its digest or without. */
export function prefetchedCopies(store: StoreView, image: string): readonly ImageCopy[] {
  const isMeant = (copy: ImageCopy): boolean =>
    imageKey(copy.image) === imageKey(image) || copy.image.startsWith(`${image}@`)
  return store.list('imageCopies').filter((copy) => copy.keptUntil !== undefined && isMeant(copy))
}

/** The next transaction that ends a prefetch: copies stay as long as services need them. */
export function cancelActions(store: StoreView, image: string): readonly Action[] {
  return prefetchedCopies(store, image)
    .slice(0, TRANSACTION_ACTIONS_MAX)
    .map(({ keptUntil: _keptUntil, ...copy }) => updateOf(copy))
}

function updateOf({ meta, ...object }: ImageCopy): Action {
  return { type: 'update', table: 'imageCopies', object, version: meta.version }
}
