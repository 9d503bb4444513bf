/** Keeps the record of a stack's bundle in step with its deployment. */
import { bundleId, type AppliedBundle } from '../../store/tables/bundles.ts'
import { putAction, type Action, type Draft } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

/** Returns the record of the last bundle that was deployed to the end. */
export function completeRecord(store: StoreView, name: string): Draft<AppliedBundle> | undefined {
  const applied = store.get('bundles', bundleId(name))
  if (applied === undefined) return undefined
  const { meta: _meta, previous, ...record } = applied
  if (previous === undefined) return record
  return previous === null ? undefined : { ...previous, id: record.id }
}

export function markComplete(store: StoreView, name: string, digest: string | undefined): Action[] {
  const applied = store.get('bundles', bundleId(name))
  if (applied === undefined || applied.digest !== digest || applied.isIncomplete !== true) return []
  const { meta: _meta, isIncomplete: _isIncomplete, previous: _previous, ...record } = applied
  return [putAction('bundles', record, applied)]
}

/** Replaces the record with `record`, if it is still that of the bundle `digest`. */
export function restoreRecord(
  store: StoreView,
  name: string,
  {
    digest,
    record,
  }: { readonly digest: string; readonly record: Draft<AppliedBundle> | undefined },
): Action[] {
  const applied = store.get('bundles', bundleId(name))
  if (applied === undefined || applied.digest !== digest) return []
  if (record === undefined) return [{ type: 'remove', table: 'bundles', id: applied.id }]
  return [putAction('bundles', record, applied)]
}
