/**
 * The bundle that was last applied under each name. The trust repository cannot tell which one that
 * is, because a site also learns of signatures for bundles that it has not received.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { fields, identifier, listOf, natural, text } from '../transactions/shape.ts'

export interface BundleRecord {
  readonly name: string
  /** The version of the trust repository that signed the bundle. */
  readonly version: number
  /** The digest of its manifest. */
  readonly digest: string
  /** The digests of its images, which stay valid even if their tags have been signed again. */
  readonly images: readonly string[]
}

export interface AppliedBundle extends StoredObject, BundleRecord {
  /** Set until its stack has been deployed. Requires the `incompleteBundles` feature. */
  readonly isIncomplete?: true
  /**
   * While it is incomplete, the last bundle that was complete, or null if there was none. Requires
   * the `deployments` feature.
   */
  readonly previous?: BundleRecord | null
}

export const bundles: TableDefinition<AppliedBundle, never> = {
  since: requiredFormat('bundles'),
  indexes: {},
  shape: fields({
    id: identifier,
    name: text,
    version: natural,
    digest: text,
    images: listOf(text),
  }),
}

export function bundleId(name: string): string {
  return identifierFrom('bundle', name)
}
