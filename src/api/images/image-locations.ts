/**
 * Reports which nodes have an image: as a count, as a list, and as warnings about images that could
 * be lost.
 */
import type { ImageSummary } from '../../image/interfaces.ts'
import { features } from '../../store/features.ts'
import { imageHolders } from '../../store/image-holders.ts'
import { imageCopyId, imageKey, type CopyState } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import type { ApiComponents } from '../components.ts'

/** The state of an image on one node. */
export interface ImageLocation {
  readonly node: Node
  /** `wanted` means that the image is being transferred to the node. */
  readonly state: CopyState
  /** Why the node does not have the image. */
  readonly message: string
}

/** Maximum number of warnings in one response. Any others are only counted. */
const WARNINGS_MAX = 5

/**
 * Returns a function that locates an image by any of its references. All lookups use the same
 * snapshot of the image holders.
 */
export function imageLocator(
  store: StoreView,
): (references: readonly string[]) => readonly ImageLocation[] {
  const holders = imageHolders(store)
  const locateOn = (node: Node, references: readonly string[]): ImageLocation | undefined => {
    const holdings = references.map((reference) => holders.get(imageKey(reference))?.get(node.id))
    if (holdings.includes('present')) return { node, state: 'present', message: '' }
    const [copy] = references.flatMap(
      (reference) => store.get('imageCopies', imageCopyId(node.id, reference)) ?? [],
    )
    if (copy !== undefined) return { node, state: copy.state, message: copy.message }
    return holdings.includes('fetching') ? { node, state: 'wanted', message: '' } : undefined
  }
  return (references) => {
    const ids = new Set(
      references.flatMap((reference) => [...(holders.get(imageKey(reference))?.keys() ?? [])]),
    )
    const nodes = [...ids].flatMap((id) => store.get('nodes', id) ?? [])
    return nodes.flatMap((node) => locateOn(node, references) ?? [])
  }
}

/**
 * Returns a function that locates this node's images in the swarm, or undefined if the node is
 * outside a swarm or its replica is stale.
 */
export function localImageLocator(
  components: ApiComponents,
): ((image: ImageSummary) => readonly ImageLocation[]) | undefined {
  const context = components.context()
  if (context === undefined || components.swarm.status().failure !== undefined) return undefined
  const { store, nodeId } = context
  const locations = imageLocator(store)
  const self = store.get('nodes', nodeId)
  return ({ digest, tags }) => {
    const others = locations([digest, ...tags]).filter(({ node }) => node.id !== nodeId)
    return self === undefined ? others : [{ node: self, state: 'present', message: '' }, ...others]
  }
}

/** Counts the live nodes that have the image. */
export function countLiveCopies(locations: readonly ImageLocation[]): number {
  return locations.filter(({ node, state }) => state === 'present' && isUp(node)).length
}

/**
 * Returns warnings for images that a service needs and only one node has. There are none in a
 * single-node swarm, or in one that does not record image copies yet. Unlike the `last-image-copy`
 * problem, a warning appears even if a registry has the image or a copy is in transit.
 */
export function lastCopyWarnings(store: StoreView): readonly string[] {
  if (!features(store).imageCopies || store.list('nodes').length <= 1) return []
  const services = Map.groupBy(store.list('services'), ({ spec }) => {
    return spec.TaskTemplate.ContainerSpec.Image
  })
  const locations = imageLocator(store)
  const warnings = [...services].flatMap(([image, imageServices]) => {
    const found = locations([image])
    const isKnown = found.some(({ state }) => state === 'present')
    if (!isKnown || countLiveCopies(found) > 1) return []
    const names = imageServices.map(({ spec }) => spec.Name)
    return [
      `image ${image.replace(/@.*/s, '')} of service ${names.join(', ')} ${describeRisk(found)}`,
    ]
  })
  const omitted = warnings.length - WARNINGS_MAX
  return omitted > 0
    ? [...warnings.slice(0, WARNINGS_MAX), `${omitted} more images are on one node only`]
    : warnings
}

/** Completes a sentence about an image that at most one live node has. */
export function describeRisk(locations: readonly ImageLocation[]): string {
  const present = locations.filter(({ state }) => state === 'present')
  const up = present.find(({ node }) => isUp(node))
  if (up === undefined) {
    const names = present.map(({ node }) => node.description.hostname)
    return `is only on nodes that are down: start ${names.join(' or ')}`
  }
  const others = locations.filter((location) => location !== up).map(describeLocation)
  const details = others.length === 0 ? '' : ` (${others.join(', ')})`
  return `is on one node only, ${up.node.description.hostname}${details}`
}

function describeLocation({ node, state, message }: ImageLocation): string {
  const { hostname } = node.description
  if (!isUp(node)) return `${hostname} is down`
  if (state === 'full') return `${hostname} has no disk space`
  return message === '' ? `${hostname} is downloading it` : `${hostname}: ${message}`
}

function isUp({ status }: Node): boolean {
  return status.state === 'ready'
}
