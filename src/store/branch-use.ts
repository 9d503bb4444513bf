/**
 * When both nodes of a pair have run its task since their last common copy, each has a *branch* of
 * the data. These figures decide which branch continues (docs/internals/slot.md#standbys).
 */

export interface UseCounts {
  /** The requests that began on other machines. */
  readonly requests: number
  /** The part of them that the partner did not hear of at the time. */
  readonly unheardRequests: number
  /** The part of those that arrived without a daemon, and so in a time that was not measured. */
  readonly untimedRequests: number
  /** The time in service on the LAN, apart from the usual wait for the next copy. */
  readonly serviceMs: number
  /** The part of that time for which the number of requests is unknown. */
  readonly uncountedMs: number
}

/** The part of a branch that a copy holds, until its source knows that the copy has arrived. */
export interface SnapshotUse extends UseCounts {
  /** Undefined while the snapshot is being taken. */
  readonly id?: string | undefined
  /** Whether the copy replaces the branch that the last takeover has displaced. */
  readonly endsDisplaced: boolean
}

/** The use of one node's data since the last copy. */
export interface BranchUse extends UseCounts {
  /** Set if an operator has chosen this branch, whatever the other one holds. */
  readonly isChosen?: boolean | undefined
  readonly snapshot?: SnapshotUse | undefined
}

/** One node's account of the two branches. Release 0.4.0 sends none. */
export interface BranchFigures {
  readonly use?: BranchUse | undefined
  /** The other branch, from a takeover without a final copy until the next copy. */
  readonly displaced?: BranchUse | undefined
  /** The snapshot that the node has as its copy, or from which its branch began. */
  readonly copyId?: string | undefined
}

export const UNUSED: BranchUse = {
  requests: 0,
  unheardRequests: 0,
  untimedRequests: 0,
  serviceMs: 0,
  uncountedMs: 0,
}

/** Figures are stored when they have grown by this share, so a smaller lead decides nothing. */
const PRECISION = 0.1
/** A stray request must not outweigh a week in which a task has collected data by itself. */
const MS_PER_STRAY_REQUEST = 3_600_000
/** A rate is not estimated from a shorter time. */
const RATE_PERIOD_MIN_MS = 30_000
/** A primary that is cut off also runs while its standby starts, which must not decide. */
const TIME_LEAD_FACTOR = 1.5
const TIME_LEAD_MS = 10_000

/** Whether `use` was clearly used more. It is never true in both directions. */
export function outweighs(use: BranchUse, other: BranchUse): boolean {
  if (hasMoreRequests(use, other)) return true
  if (hasMoreRequests(other, use)) return false
  return use.serviceMs > other.serviceMs * TIME_LEAD_FACTOR + TIME_LEAD_MS
}

function hasMoreRequests(use: BranchUse, other: BranchUse): boolean {
  const strays = Math.floor(Math.max(0, other.serviceMs - use.serviceMs) / MS_PER_STRAY_REQUEST)
  return likelyRequests(use, other) > likelyRequests(other, use) * (1 + PRECISION) + strays
}

/** Assumes that a branch was as busy as the other one while its requests were not counted. */
function likelyRequests(use: BranchUse, other: BranchUse): number {
  const countedMs = Math.max(RATE_PERIOD_MIN_MS, other.serviceMs - other.uncountedMs)
  return (
    use.requests +
    (use.uncountedMs * Math.max(0, other.requests - other.untimedRequests)) / countedMs
  )
}

/**
 * Combines two accounts of the same branch, either of which may be behind. After a reboot, a node
 * has forgotten the requests that its partner heard of, and knows only the others.
 */
export function laterUse(use: BranchUse, other: BranchUse): BranchUse {
  const unheardRequests = Math.max(use.unheardRequests, other.unheardRequests)
  const heard = [use, other].map((each) => each.requests - each.unheardRequests)
  return {
    ...use,
    requests: Math.max(...heard) + unheardRequests,
    unheardRequests,
    untimedRequests: Math.max(use.untimedRequests, other.untimedRequests),
    serviceMs: Math.max(use.serviceMs, other.serviceMs),
    uncountedMs: Math.max(use.uncountedMs, other.uncountedMs),
  }
}

/** Returns the use that the last snapshot does not hold. */
export function sinceSnapshot({ snapshot, ...use }: BranchUse): BranchUse {
  const since = (key: keyof UseCounts): number => Math.max(0, use[key] - (snapshot?.[key] ?? 0))
  return {
    ...use,
    requests: since('requests'),
    unheardRequests: since('unheardRequests'),
    untimedRequests: since('untimedRequests'),
    serviceMs: since('serviceMs'),
    uncountedMs: since('uncountedMs'),
  }
}

/**
 * Removes from one node's figures what the other has received with the snapshot `copyId`. A fault
 * can come between a copy and its confirmation, and the copied use must not count for either node.
 */
export function withoutCopied(figures: BranchFigures, copyId: string | undefined): BranchFigures {
  const { use, displaced } = figures
  if (copyId === undefined || use?.snapshot?.id !== copyId) return figures
  const rest = use.snapshot.endsDisplaced ? undefined : displaced
  return { ...figures, use: sinceSnapshot(use), displaced: rest }
}

export function withRequests(
  use: BranchUse,
  count: number,
  { isHeard, isTimed }: { readonly isHeard: boolean; readonly isTimed: boolean },
): BranchUse {
  return {
    ...use,
    requests: use.requests + count,
    unheardRequests: use.unheardRequests + (isHeard && isTimed ? 0 : count),
    untimedRequests: use.untimedRequests + (isTimed ? 0 : count),
  }
}

export function withService(use: BranchUse, elapsedMs: number, isCounted: boolean): BranchUse {
  const uncountedMs = use.uncountedMs + (isCounted ? 0 : elapsedMs)
  return { ...use, serviceMs: use.serviceMs + elapsedMs, uncountedMs }
}

/** Whether the figures have grown enough to be worth a write. A year needs a few hundred. */
export function isWorthStoring(use: BranchUse, stored: BranchUse): boolean {
  // The part in a snapshot may be subtracted later, so the rest has to be as precise.
  return hasGrown(use, stored) || hasGrown(sinceSnapshot(use), sinceSnapshot(stored))
}

function hasGrown(use: BranchUse, stored: BranchUse): boolean {
  const factor = 1 + PRECISION
  return use.requests > stored.requests * factor || use.serviceMs > stored.serviceMs * factor
}
