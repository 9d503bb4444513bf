/**
 * The trust table, which holds at most one object: the swarm's TUF repository. The store does not
 * check signatures (`src/trust/tuf/` does), but every replica refuses to go back to older metadata.
 */
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition, TableWrites } from '../table-definition.ts'
import { fields, identifier, listOf, natural, text } from '../transactions/shape.ts'

/** The metadata files of a TUF repository, exactly as they were signed. */
export interface RepositoryFiles {
  /** Consecutive versions of the root, oldest first. */
  readonly roots: readonly string[]
  readonly timestamp: string
  readonly snapshot: string
  readonly targets: string
}

export interface TrustRepository extends StoredObject {
  readonly files: RepositoryFiles
  /** The version of the timestamp, snapshot and targets, which are always signed together. */
  readonly version: number
  /** When the root and the other files expire (RFC 3339). Only warnings rely on these copies. */
  readonly rootExpires: string
  readonly expires: string
  /** What this version changed, for the audit log, such as `signed web:1`. */
  readonly changes: readonly string[]
}

export const TRUST_REPOSITORY_ID = identifierFrom('trust repository', '')

/** @limit images Trust repository. Its files must fit in one transaction. */
export const REPOSITORY_BYTES_MAX = 1024 * 1024

export const trust: TableDefinition<TrustRepository, never> = {
  since: requiredFormat('trust'),
  indexes: {},
  shape: fields({
    id: identifier,
    files: fields({ roots: listOf(text), timestamp: text, snapshot: text, targets: text }),
    version: natural,
    rootExpires: text,
    expires: text,
    changes: listOf(text),
  }),
  check: checkWrites,
}

export function repositoryBytes({ roots, timestamp, snapshot, targets }: RepositoryFiles): number {
  const files = [...roots, timestamp, snapshot, targets]
  return files.reduce((sum, file) => sum + Buffer.byteLength(file), 0)
}

/** @throws FAILED_PRECONDITION unless `next` is a later version of the repository `stored` */
export function assertSuccessor(
  stored: Pick<TrustRepository, 'files' | 'version'>,
  next: Pick<TrustRepository, 'files' | 'version'>,
): void {
  const [before, after] = [stored.files.roots, next.files.roots]
  if (before.some((root, position) => position < after.length && root !== after[position])) {
    throw updateRefusal("the metadata has a different root from the swarm's")
  }
  if (next.version <= stored.version) {
    throw updateRefusal(
      `version ${next.version} is not newer than the swarm's version ${stored.version}, ` +
        'and older metadata cannot be replayed',
    )
  }
  if (after.length < before.length)
    throw updateRefusal('the metadata uses a root that was replaced')
}

export function updateRefusal(problem: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `trust repository: ${problem}`)
}

function checkWrites({ written, stored }: TableWrites<TrustRepository>): void {
  for (const [id, next] of written) {
    if (next === undefined) continue
    if (id !== TRUST_REPOSITORY_ID) {
      throw new SwarmError('INVALID_ARGUMENT', 'trust repository: a swarm can have only one')
    }
    if (repositoryBytes(next.files) > REPOSITORY_BYTES_MAX) {
      const message = `trust repository: larger than the limit of ${REPOSITORY_BYTES_MAX} bytes`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    const before = stored(id)
    if (before !== undefined) assertSuccessor(before, next)
  }
}
