/** Docker's `prune` filters, which are the same for every kind of object. */
import { SwarmError } from '../base/errors.ts'
import { TIMESTAMP_FORMS, parseTimestamp } from '../formats/timestamp.ts'
import type { Filters } from './filters.ts'

export const PRUNE_FILTERS = ['label', 'label!', 'until'] as const

/** The properties of an object that the filters examine. */
export interface Prunable {
  readonly labels: Readonly<Record<string, string>>
  readonly createdAt: string
}

/** Builds a predicate for the objects to prune. @throws INVALID_ARGUMENT for an invalid time */
export function prunePredicate(filters: Filters, nowMs: number): (object: Prunable) => boolean {
  const until = filters.values('until').map((text) => parseUntil(text, nowMs))
  return ({ labels, createdAt }) => {
    const isExcluded = filters.has('label!') && filters.labels('label!', labels)
    const isOld = until.every((ms) => Date.parse(createdAt) < ms)
    return filters.labels('label', labels) && !isExcluded && isOld
  }
}

/** @throws INVALID_ARGUMENT */
function parseUntil(text: string, nowMs: number): number {
  const timeMs = parseTimestamp(text, nowMs)
  if (!Number.isNaN(timeMs)) return timeMs
  throw new SwarmError('INVALID_ARGUMENT', `Invalid filter 'until=${text}': use ${TIMESTAMP_FORMS}`)
}
