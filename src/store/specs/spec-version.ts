/**
 * The version of an object that users know. It moves when the object's spec changes, and not when
 * the swarm writes beside it what it derives or observes: who read an object can update it for as
 * long as no other user did.
 */
import { isDeepStrictEqual } from 'node:util'
import type { StoredObject } from '../table-definition.ts'
import { featuresAt } from '../features.ts'

/** An object whose user owns a part of it. */
interface WithSpec extends StoredObject {
  readonly spec: unknown
  /** Index at which `spec` changed last; absent if last written without `specVersions`. */
  readonly specVersion?: number
}

/** The version that users see and name in their updates. */
export function versionOfSpec({
  specVersion,
  meta,
}: Pick<WithSpec, 'specVersion' | 'meta'>): number {
  return specVersion ?? meta.version
}

/** `object` with its version, as an entry of `format` stores it. */
export function withSpecVersion<T extends WithSpec>(
  object: T,
  before: T | undefined,
  format: number,
): T {
  if (!featuresAt(format).specVersions && before?.specVersion === undefined) return object
  const isSame = before !== undefined && isDeepStrictEqual(before.spec, object.spec)
  return { ...object, specVersion: isSame ? versionOfSpec(before) : object.meta.version }
}
