/**
 * The repositories, such as `shop/app`, in which a node has ever named an image that it did not
 * pull. They belong to the swarm, so Docker Hub's repositories of the same name are never used for
 * services. Any node can add records (`recordRepositories`), and nothing removes them.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { fields, identifier } from '../transactions/shape.ts'

/**
 * Maximum number of records; a full table takes about 1 MB on each node. Further repositories are
 * not recorded, so every repository must then be treated as local.
 * @limit images Your own image names that the swarm remembers. Beyond that, all short names count
 * as your own.
 */
export const LOCAL_REPOSITORIES_MAX = 5_000

/** A record consists of its ID, which is a hash of the repository's name. */
export const localRepositories: TableDefinition<StoredObject, never> = {
  since: requiredFormat('hubNames'),
  indexes: {},
  shape: fields({ id: identifier }),
}

/** Returns the ID of the record for a fully qualified repository: `docker.io/library/web`. */
export function localRepositoryId(repository: string): string {
  return identifierFrom('local repository', repository)
}
