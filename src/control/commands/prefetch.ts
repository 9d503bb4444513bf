/**
 * Prefetches images to nodes before a service needs them. A prefetch creates image copy records, as
 * the leader does (`copy-plan.ts`), but a prefetched copy is kept for a while even if nothing needs
 * it.
 */
import { SwarmError, preconditionError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { imageCopyId, imageKey, type ImageCopy } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { parseConstraints } from '../model/constraints.ts'
import { suitsTemplate } from '../model/eligible-nodes.ts'
import { updateAction } from '../model/entry-size.ts'

/** How long an unused prefetched image is kept: one week, to allow time to prepare an update. */
export const PREFETCH_RETENTION_MS = 7 * 24 * 60 * 60 * 1000

/**
 * Maximum number of image copies that the swarm tracks. At this limit, the records take 3 MB on
 * each node.
 */
const IMAGE_COPIES_MAX = 10_000

/**
 * Returns the nodes that could run tasks with this template.
 * @throws INVALID_ARGUMENT
 */
export function eligibleNodes(store: StoreView, template: TaskSpec): readonly Node[] {
  parseConstraints(template.Placement?.Constraints ?? [])
  return store.list('nodes').filter((node) => suitsTemplate(store, template, node))
}

/**
 * Like {@link eligibleNodes}, but also checks that a prefetch to those nodes is possible.
 * @throws INVALID_ARGUMENT for a malformed constraint, FAILED_PRECONDITION, RESOURCE_EXHAUSTED
 */
export function prefetchNodes(store: StoreView, template: TaskSpec): readonly Node[] {
  if (!features(store).imageCopies) {
    const message = 'image prefetch: not supported by every node yet; see `skein swarm upgrade`'
    throw preconditionError(message)
  }
  const nodes = eligibleNodes(store, template)
  if (nodes.length === 0) {
    const reason = 'no node meets the constraints and runs a platform of the image'
    throw preconditionError(`image prefetch: ${reason}`)
  }
  if (store.list('imageCopies').length + nodes.length <= IMAGE_COPIES_MAX) return nodes
  const advice = 'cancel some prefetches: skein image prefetch --cancel IMAGE'
  throw new SwarmError('RESOURCE_EXHAUSTED', `image prefetch: too many copies; ${advice}`)
}

interface Prefetch extends Required<Pick<ImageCopy, 'image' | 'keptUntil'>> {
  readonly nodes: readonly Node[]
}

/**
 * Returns the next batch of actions that keep the image on `nodes` until `keptUntil`. The batch is
 * empty once every node is covered.
 */
export function prefetchActions(
  store: StoreView,
  { image, nodes, keptUntil }: Prefetch,
): readonly Action[] {
  const actions = nodes.flatMap(({ id: nodeId }): Action[] => {
    const id = imageCopyId(nodeId, image)
    const existing = store.get('imageCopies', id)
    if (existing?.keptUntil === keptUntil) return []
    if (existing !== undefined) return [updateAction('imageCopies', { ...existing, keptUntil })]
    const object = { id, nodeId, image, state: 'wanted', message: '', keptUntil } as const
    return [{ type: 'create', table: 'imageCopies', object }]
  })
  return actions.slice(0, TRANSACTION_ACTIONS_MAX)
}

/**
 * Returns the prefetched copies of an image, given the name used to prefetch it, with or without
 * its digest.
 */
export function prefetchedCopies(store: StoreView, image: string): readonly ImageCopy[] {
  const matches = (copy: ImageCopy): boolean =>
    imageKey(copy.image) === imageKey(image) || copy.image.startsWith(`${image}@`)
  return store.list('imageCopies').filter((copy) => copy.keptUntil !== undefined && matches(copy))
}

/** Returns the next batch of actions that cancel a prefetch. Copies that services need are kept. */
export function cancelActions(store: StoreView, image: string): readonly Action[] {
  return prefetchedCopies(store, image)
    .slice(0, TRANSACTION_ACTIONS_MAX)
    .map(({ keptUntil: _keptUntil, ...copy }) => updateAction('imageCopies', copy))
}
