/** The versions of a secret or config that has been rotated. Requires the `rotation` feature. */
import { fields, maybe, natural, text } from '../transactions/shape.ts'
import { NAME_RULES } from '../specs/object-names.ts'

/**
 * Each version is an object of its own, with content that never changes. The current one has the
 * shared name, and the others have their {@link versionName}.
 */
export interface FileRotation {
  /** The name that the versions share, which services use for any of them. */
  readonly name: string
  /** Starts at 1. */
  readonly version: number
  /**
   * On the current version of a stack's object: the number of the version that the last deployment
   * supplied, or a digest of its content once it has been deleted. Requires `deployedVersions`.
   */
  readonly deployed?: number | string
}

export const fileRotation = maybe(fields({ name: text, version: natural }))

/** Returns the name of a version while it is not the current one, such as `db-password.v1`. */
export function versionName({ name, version }: FileRotation): string {
  const suffix = `.v${version}`
  return name.slice(0, NAME_RULES.secrets.lengthMax - suffix.length) + suffix
}
