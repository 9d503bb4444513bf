/**
 * What `image rm` may do, decided before anything changes; Docker's rules:
 * a name with other names beside it only loses itself; an id with several names, and anything that
 * running tasks use, needs force; what is in use is never deleted, force or not.
 */
import { SwarmError } from '../../base/errors.ts'
import type { ImageTree } from '../oci/image-tree.ts'
import type { LocalImage } from '../storage/local-images.ts'
import type { TagTable } from '../storage/tag-table.ts'

/** A question to {@link planRemoval}. */
interface RemovalQuestion {
  readonly reference: string
  readonly found: LocalImage
  readonly tree: ImageTree
  readonly tags: TagTable
  readonly force?: boolean
  /** Whether running tasks use it. */
  readonly isInUse: boolean
}

/** What to remove. */
interface RemovalPlan {
  /** Canonical names. */
  readonly names: readonly string[]
  /** Whether the image goes with its last name. */
  readonly deletes: boolean
}

/** @throws FAILED_PRECONDITION when Docker would call it a conflict */
export function planRemoval(question: RemovalQuestion): RemovalPlan {
  const { found, tree, tags, isInUse, force = false } = question
  const all = tags.namesOf(tree.digest)
  const names = found.name === undefined ? all : [found.name]
  if (names.length < all.length) return { names, deletes: false }
  if (isInUse && !(force && found.name !== undefined)) {
    const how = force ? 'cannot be forced' : 'must be forced'
    const users = 'running tasks or an unfinished service update'
    throw conflict(question.reference, `(${how}) - image is being used by ${users}`)
  }
  if (names.length > 1 && !force) {
    const what = 'image is referenced in multiple repositories'
    throw conflict(question.reference, `(must be forced) - ${what}`)
  }
  return { names, deletes: !isInUse }
}

function conflict(reference: string, what: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `image "${reference}": unable to remove ${what}`)
}
