/**
 * The object version that users see. It changes with the object's spec, but not when the swarm
 * writes derived or observed fields. A user who has read an object can therefore update it, unless
 * another user has updated it in the meantime.
 */
import { isDeepStrictEqual } from 'node:util'
import type { StoredObject } from '../table-definition.ts'
import { featuresAt } from '../features.ts'

/** An object with a user-owned spec. */
interface WithSpec extends StoredObject {
  readonly spec: unknown
  /**
   * Index of the last change to `spec`. Undefined if the object was last written without the
   * `specVersions` feature.
   */
  readonly specVersion?: number
}

/** Returns the version that users see and pass with their updates. */
export function versionOfSpec({
  specVersion,
  meta,
}: Pick<WithSpec, 'specVersion' | 'meta'>): number {
  return specVersion ?? meta.version
}

/** Returns `object` with its spec version, as an entry of `format` stores it. */
export function withSpecVersion<T extends WithSpec>(
  object: T,
  before: T | undefined,
  format: number,
): T {
  if (!featuresAt(format).specVersions && before?.specVersion === undefined) return object
  const isSame = before !== undefined && isDeepStrictEqual(before.spec, object.spec)
  return { ...object, specVersion: isSame ? versionOfSpec(before) : object.meta.version }
}
