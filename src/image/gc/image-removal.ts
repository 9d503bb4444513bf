/**
 * Plans an `image rm` before anything changes, following Docker's rules. Removing one of several
 * tags only untags the image. Force is required to remove an image with several tags by its ID, or
 * to remove the last tag of an image that running tasks use. An image in use is never deleted, even
 * with force.
 */
import { SwarmError } from '../../base/errors.ts'
import { digestsOf, type LocalImage } from '../storage/local-images.ts'
import type { TagTable } from '../storage/tag-table.ts'

interface RemovalRequest {
  readonly reference: string
  readonly found: LocalImage
  readonly tags: TagTable
  readonly force?: boolean
  /** Whether running tasks use the image. */
  readonly isInUse: boolean
}

interface RemovalPlan {
  /** Canonical names. */
  readonly names: readonly string[]
  /** Whether the image itself is deleted along with its last name. */
  readonly deletesImage: boolean
}

/** @throws FAILED_PRECONDITION where Docker would report a conflict */
export function planRemoval(request: RemovalRequest): RemovalPlan {
  const { found, tags, isInUse, force = false } = request
  const allNames = digestsOf(found).flatMap((digest) => tags.namesOf(digest))
  const names = found.name === undefined ? allNames : [found.name]
  if (names.length < allNames.length) return { names, deletesImage: false }
  if (isInUse && !(force && found.name !== undefined)) {
    const forceHint = force ? 'cannot be forced' : 'must be forced'
    const users = 'running tasks or an unfinished service update'
    throw conflict(request.reference, `(${forceHint}) - image is being used by ${users}`)
  }
  if (names.length > 1 && !force) {
    const reason = 'image is referenced in multiple repositories'
    throw conflict(request.reference, `(must be forced) - ${reason}`)
  }
  return { names, deletesImage: !isInUse }
}

function conflict(reference: string, reason: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `image "${reference}": unable to remove ${reason}`)
}
