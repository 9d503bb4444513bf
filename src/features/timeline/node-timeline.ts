/** Selects the entries with which a node answers a query. */
import type { RequestOf } from '../../base/mesh-method.ts'
import { problemOf, type NodeTimeline, type SentEntry } from './entry.ts'
import type { JournalContent } from './journal.ts'
import type { READ_METHOD } from './methods.ts'
import { TOLERANCE_MS, withCorrectedTimes, type Now } from './times.ts'

export type NodeQuery = RequestOf<typeof READ_METHOD>

export function nodeTimeline(content: JournalContent, query: NodeQuery, now: Now): NodeTimeline {
  // A clock that has not been set is behind, and a slow link only makes the caller's seem earlier.
  const wallMs = query.nowMs - now.wallMs > TOLERANCE_MS ? query.nowMs : now.wallMs
  const entries = select(withCorrectedTimes(content.entries, { ...now, wallMs }), query)
  const omitted = `only its latest ${query.limit} entries are included; ask for a shorter period`
  return {
    entries: entries.slice(-query.limit),
    warnings: [...content.warnings, ...(entries.length > query.limit ? [omitted] : [])],
    nowMs: now.wallMs,
  }
}

/** Also keeps the entries that are needed to pair the beginnings and ends in the period. */
function select(entries: readonly SentEntry[], query: NodeQuery): SentEntry[] {
  const { sinceMs, untilMs = Infinity } = query
  const seenProblems = new Set<string>()
  /** An entry with an uncertain time happened before the next certain one. */
  let ceilingMs = Infinity
  const selected = entries.toReversed().filter((entry) => {
    const { atMs, spanMs = 0, isUncertain, problem } = entry
    if (isUncertain !== true) ceilingMs = atMs
    if (ceilingMs + spanMs >= sinceMs) return atMs <= untilMs || problem !== undefined
    if (problem === undefined || seenProblems.has(problemOf(entry))) return false
    seenProblems.add(problemOf(entry))
    return true
  })
  return selected.toReversed()
}
