/**
 * Runs the image copy planner (`copy-plan.ts`) on the leader. It is separate from the control loop
 * because copies are never urgent. A pass runs a short delay after each change, which gives tasks
 * time to fetch their own images. Passes also run periodically, because a deadline can expire
 * without any change to the store.
 */
import { TimeSlices } from '../../base/time-slices.ts'
import { features } from '../../store/features.ts'
import type { Loop } from '../../store/loops/loop.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { planCopies } from './copy-plan.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Delay between a change and the next planning pass. Later changes are batched into that pass. */
export const COPY_DEBOUNCE_MS = 2_000

/** Interval between passes when nothing changes. */
const POLL_INTERVAL_MS = 60_000

/**
 * How long a node may be down before its copies are replaced. This is long enough to ride out a
 * brief power cut.
 */
export const LOST_AFTER_MS = 10 * 60_000

interface Components extends ClockAndLog {
  readonly store: StoreView
  readonly proposer: Proposer
}

export function imageCopyLoop(components: Components): Loop {
  return {
    name: 'image copy planning',
    runsOn: 'leader',
    isCore: true,
    wakesOn: () => true,
    debounceMs: COPY_DEBOUNCE_MS,
    backoff: { minMs: COPY_DEBOUNCE_MS, maxMs: 5_000 },
    load: ({ signal }) => {
      const downSinceMs = new Map<string, number>()
      return { pass: () => proposeCopies(components, downSinceMs, signal) }
    },
  }
}

/** `downSinceMs` holds the monotonic time at which this leader first saw each node down. */
async function proposeCopies(
  { store, proposer, clock, log }: Components,
  downSinceMs: Map<string, number>,
  signal: AbortSignal,
): Promise<number> {
  const down = store.list('nodes').filter(({ status }) => status.state === 'down')
  const ids = new Set(down.map(({ id }) => id))
  for (const id of downSinceMs.keys()) if (!ids.has(id)) downSinceMs.delete(id)
  for (const id of ids) if (!downSinceMs.has(id)) downSinceMs.set(id, clock.monotonicMs())
  if (!features(store).imageCopies) return POLL_INTERVAL_MS
  const isLost = (nodeId: string): boolean =>
    clock.monotonicMs() - (downSinceMs.get(nodeId) ?? Infinity) >= LOST_AFTER_MS
  const actions = await planCopies(store, { wallMs: clock.wallMs(), isLost }, new TimeSlices(clock))
  if (actions.length > 0) {
    await proposer.propose(actions, { signal })
    log.info({ changes: actions.length }, 'planned image copies')
  }
  return POLL_INTERVAL_MS
}
