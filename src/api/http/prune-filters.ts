/** Docker's filters of `prune`, which are the same for all kinds of objects. */
import { SwarmError } from '../../base/errors.ts'
import { parseTimestamp } from '../../formats/quantity.ts'
import type { Filters } from './filters.ts'

/** Their keys. */
export const PRUNE_FILTERS = ['label', 'label!', 'until'] as const

/** What the filters look at. */
export interface Prunable {
  readonly labels: Readonly<Record<string, string>>
  readonly createdAt: string
}

/** Whether the filters let an object go. @throws INVALID_ARGUMENT for a time that is none */
export function pruneChoice(filters: Filters, nowMs: number): (object: Prunable) => boolean {
  const until = filters.values('until').map((text) => momentOf(text, nowMs))
  return ({ labels, createdAt }) => {
    const isExcluded = filters.has('label!') && filters.labels('label!', labels)
    const isOld = until.every((ms) => Date.parse(createdAt) < ms)
    return filters.labels('label', labels) && !isExcluded && isOld
  }
}

/** @throws INVALID_ARGUMENT */
function momentOf(text: string, nowMs: number): number {
  const moment = parseTimestamp(text, nowMs)
  if (!Number.isNaN(moment)) return moment
  throw new SwarmError('INVALID_ARGUMENT', `Invalid filter 'until=${text}'`)
}
