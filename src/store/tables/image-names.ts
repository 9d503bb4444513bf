/**
 * The table of image names. It records, for each manager, which image each name refers to. On every
 * node, a name resolves to the image in its newest record, regardless of what was loaded elsewhere.
 * Each manager only writes its own records, so managers never write the same object.
 */
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { fields, identifier, listOf, natural, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition, TableWrites } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/** An image that was loaded on a manager under a name. */
export interface ImageName extends StoredObject {
  /** The fully qualified name: `docker.io/library/web:1`. */
  readonly name: string
  /** The manager's node ID. */
  readonly nodeId: string
  /** Digest of the image's index or manifest: `sha256:…`. */
  readonly digest: string
  /** The platforms that the image supports. */
  readonly platforms: readonly { readonly os: string; readonly architecture: string }[]
  /** Increases when the name moves to another image, which orders records without a clock. */
  readonly generation: number
}

/**
 * Maximum number of records; a full table takes 3 MB on each node. Once the limit is reached, new
 * names are rejected.
 * @limit images Image names in a swarm.
 */
export const IMAGE_NAMES_MAX = 5_000

export const imageNames: TableDefinition<ImageName, 'name' | 'nodeId'> = {
  since: requiredFormat('imageNames'),
  indexes: { name: (record) => record.name, nodeId: (record) => record.nodeId },
  shape: fields({
    id: identifier,
    name: text,
    nodeId: identifier,
    digest: text,
    platforms: listOf(fields({ os: text, architecture: text })),
    generation: natural,
  }),
  check: assertCapacity,
}

/** Returns the ID of the manager's record for `name`. */
export function imageNameId(nodeId: string, name: string): string {
  return identifierFrom('image name', `${nodeId} ${name}`)
}

/** Picks the newest of the managers' records for a name. On a tie, the one written first wins. */
export function newestImage(records: readonly ImageName[]): ImageName | undefined {
  const [first, ...others] = records
  if (first === undefined) return undefined
  return others.reduce((best, record) => (isNewer(record, best) ? record : best), first)
}

function isNewer(record: ImageName, other: ImageName): boolean {
  if (record.generation !== other.generation) return record.generation > other.generation
  return record.meta.version < other.meta.version
}

/** The error for exceeding {@link IMAGE_NAMES_MAX}. */
export function tooManyNamesError(): SwarmError {
  return new SwarmError(
    'RESOURCE_EXHAUSTED',
    `image names: managers have ${IMAGE_NAMES_MAX} of them, and no more are possible; ` +
      'remove some: skein image rm NAME',
  )
}

/** Rejects writes that would grow the table beyond its limit. @throws RESOURCE_EXHAUSTED */
function assertCapacity({ written, stored, allStored }: TableWrites<ImageName>): void {
  const created = [...written].filter(
    ([id, record]) => record !== undefined && stored(id) === undefined,
  )
  const removed = [...written].filter(
    ([id, record]) => record === undefined && stored(id) !== undefined,
  )
  const growth = created.length - removed.length
  if (growth > 0 && allStored().length + growth > IMAGE_NAMES_MAX) throw tooManyNamesError()
}
