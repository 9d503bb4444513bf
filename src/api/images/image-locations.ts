/** Which nodes have an image, for people: a column, a list, and warnings of what can be lost. */
import type { ImageSummary } from '../../image/ports.ts'
import { features } from '../../store/features.ts'
import { imageHolders } from '../../store/image-holders.ts'
import { imageCopyId, imageKey } from '../../store/tables/image-copies.ts'
import type { CopyState } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import type { ApiComponents } from '../ports.ts'

/** What a node has of an image. */
export interface ImagePlace {
  readonly node: Node
  /** `wanted`: it is on its way there. */
  readonly state: CopyState
  /** Why it is not there. */
  readonly message: string
}

/** Warnings in one answer; the rest is counted. */
const WARNINGS_MAX = 5

/** Looks up where images are, by any of their references; all answers are of one moment. */
function placesIn(store: StoreView): (references: readonly string[]) => readonly ImagePlace[] {
  const holders = imageHolders(store)
  const placeOf = (node: Node, references: readonly string[]): ImagePlace | undefined => {
    const holdings = references.map((one) => holders.get(imageKey(one))?.get(node.id))
    if (holdings.includes('present')) return { node, state: 'present', message: '' }
    const [copy] = references.flatMap(
      (one) => store.get('imageCopies', imageCopyId(node.id, one)) ?? [],
    )
    if (copy !== undefined) return { node, state: copy.state, message: copy.message }
    return holdings.includes('coming') ? { node, state: 'wanted', message: '' } : undefined
  }
  return (references) => {
    const ids = new Set(
      references.flatMap((one) => [...(holders.get(imageKey(one))?.keys() ?? [])]),
    )
    const nodes = [...ids].flatMap((id) => store.get('nodes', id) ?? [])
    return nodes.flatMap((node) => placeOf(node, references) ?? [])
  }
}

/**
 * Looks up where images of this node are; undefined: it is in no swarm, or does not know what its
 * swarm has now.
 */
export function imagePlaces(
  components: ApiComponents,
): ((image: ImageSummary) => readonly ImagePlace[]) | undefined {
  const context = components.context()
  if (context === undefined || components.swarm.status().failure !== undefined) return undefined
  const { store, nodeId } = context
  const places = placesIn(store)
  const own = store.get('nodes', nodeId)
  return ({ digest, tags }) => {
    const others = places([digest, ...tags]).filter(({ node }) => node.id !== nodeId)
    return own === undefined ? others : [{ node: own, state: 'present', message: '' }, ...others]
  }
}

/** How many nodes that are up have it. */
export function copiesUp(places: readonly ImagePlace[]): number {
  return places.filter(({ node, state }) => state === 'present' && isUp(node)).length
}

/**
 * Images that a service needs and that only one node has. Empty in a single-node swarm, and in one
 * that does not record image copies yet.
 */
export function lastCopies(store: StoreView): readonly string[] {
  if (!features(store).imageCopies || store.list('nodes').length <= 1) return []
  const services = Map.groupBy(store.list('services'), ({ spec }) => {
    return spec.TaskTemplate.ContainerSpec.Image
  })
  const places = placesIn(store)
  const warnings = [...services].flatMap(([image, users]) => {
    const found = places([image])
    const isKnown = found.some(({ state }) => state === 'present')
    if (!isKnown || copiesUp(found) > 1) return []
    const names = users.map(({ spec }) => spec.Name)
    return [`image ${image.replace(/@.*$/, '')} of service ${names.join(', ')} ${lossText(found)}`]
  })
  const more = warnings.length - WARNINGS_MAX
  return more > 0
    ? [...warnings.slice(0, WARNINGS_MAX), `${more} more images are on one node only`]
    : warnings
}

function lossText(places: readonly ImagePlace[]): string {
  const there = places.filter(({ state }) => state === 'present')
  const up = there.find(({ node }) => isUp(node))
  if (up === undefined) {
    const names = there.map(({ node }) => node.description.hostname)
    return `is on no node that is up: start ${names.join(' or ')}`
  }
  const others = places.filter((place) => place !== up).map(placeText)
  const why = others.length === 0 ? '' : ` (${others.join(', ')})`
  return `is on one node only, ${up.node.description.hostname}${why}`
}

function placeText({ node, state, message }: ImagePlace): string {
  const { hostname } = node.description
  if (!isUp(node)) return `${hostname} is down`
  if (state === 'full') return `${hostname} has no room`
  return message === '' ? `${hostname} is getting it` : `${hostname}: ${message}`
}

function isUp({ status }: Node): boolean {
  return status.state === 'ready'
}
