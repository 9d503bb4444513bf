/**
 * Reads the audit log from a given index, and optionally follows it. The reader pulls events from
 * the replica, so a slow one needs no queue: it falls behind, and is told if it has missed events.
 */
import { deadline } from '../../base/deadline.ts'
import { preconditionError } from '../../base/errors.ts'
import { AUDIT_EVENTS_MAX, type AuditEvent } from '../../store/audit/audit-event.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'

/** How long to wait for a log entry before checking again that this node is still a manager. */
const WAIT_MS = 5_000

/** The events with an index above `after` and up to `through` are no longer in the log. */
export interface LostEvents {
  readonly after: number
  readonly through: number
  readonly next: AuditEvent
}

export type AuditRecord = AuditEvent | LostEvents

/** Returns the events after index `after`, with a record in each place where some are missing. */
export function recordsAfter(log: readonly AuditEvent[], after: number): AuditRecord[] {
  const records: AuditRecord[] = []
  let cursor = after
  for (const event of log) {
    if (event.index <= after) continue
    // Without `previous`, only the oldest events are dropped, and only from a full log.
    const mayFollowGap = event === log[0] && log.length >= AUDIT_EVENTS_MAX
    const through = event.previous ?? (mayFollowGap ? event.index - 1 : 0)
    if (through > cursor) records.push({ after: cursor, through, next: event })
    records.push(event)
    cursor = event.index
  }
  return records
}

/** Waits briefly for a manager that is behind. @throws FAILED_PRECONDITION */
export async function requireIndex(
  components: ApiComponents,
  index: number,
  signal: AbortSignal,
): Promise<void> {
  const { store } = requireManager(components)
  if (await reaches(components, store, index, signal)) return
  throw preconditionError(
    `audit log: index ${index} is ahead of this manager, which is at ${store.index}; either it ` +
      'is cut off from the leader, or the index is from another swarm',
  )
}

/**
 * Ends when `signal` aborts, or when this node is no longer a manager of the same swarm.
 * @yields the records of the events after index `after`, as they are committed
 */
export async function* followRecords(
  components: ApiComponents,
  { store, after }: { readonly store: StoreView; readonly after: number },
  signal: AbortSignal,
): AsyncGenerator<AuditRecord> {
  const isServing = (): boolean => {
    const { controlAvailable, failure } = components.swarm.status()
    return controlAvailable && failure === undefined && components.context()?.store === store
  }
  let cursor = after
  while (!signal.aborted && isServing()) {
    const { index } = store
    const log = store.audit()
    yield* recordsAfter(log, cursor)
    cursor = Math.max(cursor, log.at(-1)?.index ?? 0)
    await reaches(components, store, index + 1, signal)
  }
}

async function reaches(
  { clock }: ApiComponents,
  store: StoreView,
  index: number,
  signal: AbortSignal,
): Promise<boolean> {
  using limit = deadline(clock, WAIT_MS, 'audit log', signal)
  try {
    await store.waitForIndex(index, { signal: limit.signal })
    return true
  } catch (error) {
    if (limit.signal.aborted) return false
    throw error
  }
}
