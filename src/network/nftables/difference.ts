/**
 * Computes the table changes for a frontend and the connections that must be flushed. This module
 * is pure.
 *
 * Invariant: all changes to one frontend happen in one transaction, so no packet sees a partial
 * update. A draining target keeps its connections, but its UDP flows are flushed: they never close,
 * so they would keep going to a process that is stopping. If a target is lost, the connections that
 * it never answered are flushed too. Otherwise connection tracking would send every retransmission
 * of the first packet to a dead node until the client gave up.
 */
import type { AddressFamily } from '../interfaces.ts'
import { FIRST_DRAINING_SLOT, frontendFamily, formatTarget } from './placement.ts'
import type { Frontend, Placement, Target } from './placement.ts'

/** An element of one of the table's maps. */
export type Element =
  | { readonly type: 'server'; readonly frontend: Frontend; readonly chain: string }
  | {
      readonly type: 'slot'
      readonly frontend: Frontend
      readonly slot: number
      readonly target: Target
    }

/**
 * A target that was removed from a frontend or accepts no new connections. `reason` selects the
 * connections to flush: all of them for `removed`, UDP flows for `draining`, and UDP flows plus
 * unanswered connections for `lost`.
 */
export interface FlushTarget {
  readonly frontend: Frontend
  readonly target: Target
  readonly reason: 'removed' | 'draining' | 'lost'
}

/** The changes to one frontend. An element whose value changes appears in both lists. */
export interface Change {
  readonly family: AddressFamily
  readonly removed: readonly Element[]
  readonly added: readonly Element[]
  readonly dropped: readonly FlushTarget[]
}

/**
 * Computes the change between two placements of a frontend, or undefined if there is none. A change
 * may have no elements, as when a draining target becomes lost.
 */
export function diffPlacements(
  before: Placement | undefined,
  after: Placement | undefined,
): Change | undefined {
  if (before === after) return undefined
  const removed = [...elementsNotIn(before, after)]
  const added = [...elementsNotIn(after, before)]
  const dropped = before === undefined ? [] : findDropped(before, after)
  const frontend = before?.frontend ?? after?.frontend
  if (frontend === undefined || removed.length + added.length + dropped.length === 0)
    return undefined
  return { family: frontendFamily(frontend), removed, added, dropped }
}

/**
 * Returns the part of a pending flush that still applies, given the frontend's desired placement.
 */
export function remainingFlush(
  dropped: FlushTarget,
  desired: Placement | undefined,
): FlushTarget | undefined {
  const text = formatTarget(dropped.target)
  const slots = [...(desired?.slots ?? [])].filter(([, target]) => formatTarget(target) === text)
  if (slots.some(([slot]) => slot < FIRST_DRAINING_SLOT)) return undefined
  if (slots.length === 0) return dropped
  if (dropped.reason === 'removed') return undefined
  return desired?.lost.has(text) === true ? dropped : { ...dropped, reason: 'draining' }
}

// Yields the elements of `placement` that are missing from `other` or have a different value there.
function* elementsNotIn(
  placement: Placement | undefined,
  other: Placement | undefined,
): Generator<Element> {
  if (placement === undefined) return
  const { frontend, chain, slots } = placement
  if (chain !== undefined && chain !== other?.chain) yield { type: 'server', frontend, chain }
  for (const [slot, target] of slots) {
    const existing = other?.slots.get(slot)
    if (existing !== undefined && isSameTarget(existing, target)) continue
    yield { type: 'slot', frontend, slot, target }
  }
}

function isSameTarget(a: Target, b: Target): boolean {
  return a.port === b.port && a.address === b.address
}

function findDropped(before: Placement, after: Placement | undefined): FlushTarget[] {
  const { frontend } = before
  const context = {
    before,
    wasServed: servingTargetKeys(before).size > 0,
    kept: new Set([...(after?.slots.values() ?? [])].map((target) => formatTarget(target))),
    serving: servingTargetKeys(after),
    lost: after?.lost ?? new Set(),
  }
  const dropped = new Map<string, FlushTarget>()
  for (const [slot, target] of before.slots) {
    const reason = flushReason({ slot, text: formatTarget(target) }, context)
    if (reason !== undefined) dropped.set(formatTarget(target), { frontend, target, reason })
  }
  return [...dropped.values()]
}

/** Returns the reason for flushing a target's connections, or undefined to keep them all. */
function flushReason(
  { slot, text }: { readonly slot: number; readonly text: string },
  context: {
    readonly before: Placement
    readonly wasServed: boolean
    readonly kept: ReadonlySet<string>
    readonly serving: ReadonlySet<string>
    readonly lost: ReadonlySet<string>
  },
): FlushTarget['reason'] | undefined {
  const { before, wasServed, kept, serving, lost } = context
  if (serving.has(text)) return undefined
  if (!kept.has(text)) return 'removed'
  // Keep the connections, because there is no other backend for them to move to.
  if (serving.size === 0) return undefined
  if (lost.has(text) && !(before.lost.has(text) && wasServed)) return 'lost'
  // UDP flows were already flushed when the target started draining.
  const wereFlushed = slot >= FIRST_DRAINING_SLOT && wasServed
  return carriesUdp(before.frontend) && !wereFlushed ? 'draining' : undefined
}

export function carriesUdp(frontend: Frontend): boolean {
  return frontend.kind === 'vip' || frontend.protocol === 'udp'
}

function servingTargetKeys(placement: Placement | undefined): ReadonlySet<string> {
  const serving = [...(placement?.slots ?? [])].filter(([slot]) => slot < FIRST_DRAINING_SLOT)
  return new Set(serving.map(([, target]) => formatTarget(target)))
}
