/**
 * The table of image names: which image each manager has under a name that was given to it there.
 * A name means the newest of them on every node, whatever was loaded elsewhere. Each manager writes
 * what is its own, so that managers never write the same object.
 */
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { fields, identifier, listOf, natural, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition, TableWrites } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/** An image that was loaded on a manager under a name. */
export interface ImageName extends StoredObject {
  /** In full: `docker.io/library/web:1`. */
  readonly name: string
  /** The manager. */
  readonly nodeId: string
  /** Of the image's index or manifest: `sha256:…`. */
  readonly digest: string
  /** What it runs on. */
  readonly platforms: readonly { readonly os: string; readonly architecture: string }[]
  /** Grows when the name is given to another image, so that the newest is known without a clock. */
  readonly generation: number
}

/** Objects of the table: 3 MB on each node. Beyond, no manager can give a new name. */
export const IMAGE_NAMES_MAX = 5_000

export const imageNames: TableDefinition<ImageName, 'name' | 'nodeId'> = {
  since: requiredFormat('imageNames'),
  indexes: { name: (one) => one.name, nodeId: (one) => one.nodeId },
  shape: fields({
    id: identifier,
    name: text,
    nodeId: identifier,
    digest: text,
    platforms: listOf(fields({ os: text, architecture: text })),
    generation: natural,
  }),
  check: assertRoom,
}

/** The id of what the manager `nodeId` has under `name`. */
export function imageNameId(nodeId: string, name: string): string {
  return identifierFrom('image name', `${nodeId} ${name}`)
}

/** What a name means, of all that managers have under it; of two equally new, the first written. */
export function newestImage(found: readonly ImageName[]): ImageName | undefined {
  const [first, ...others] = found
  if (first === undefined) return undefined
  return others.reduce((best, one) => (isNewer(one, best) ? one : best), first)
}

function isNewer(one: ImageName, other: ImageName): boolean {
  if (one.generation !== other.generation) return one.generation > other.generation
  return one.meta.version < other.meta.version
}

/** How a refusal says that there are {@link IMAGE_NAMES_MAX}. */
export function tooManyNames(): SwarmError {
  return new SwarmError(
    'RESOURCE_EXHAUSTED',
    `image names: managers have ${IMAGE_NAMES_MAX} of them, and no more are possible; ` +
      'remove some: skein image rm NAME',
  )
}

/** @throws RESOURCE_EXHAUSTED */
function assertRoom({ written, stored, allStored }: TableWrites<ImageName>): void {
  const created = [...written].filter(([id, one]) => one !== undefined && stored(id) === undefined)
  const removed = [...written].filter(([id, one]) => one === undefined && stored(id) !== undefined)
  const growth = created.length - removed.length
  if (growth > 0 && allStored().length + growth > IMAGE_NAMES_MAX) throw tooManyNames()
}
