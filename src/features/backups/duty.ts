/**
 * Decides whether a backup is this node's job at the moment. Both nodes of a pair have an
 * assignment, and the pair decides which one runs it, because the store may not show a takeover.
 */
import type { LocalPair, PairState } from '../../agent/standby/interfaces.ts'
import { findPair, partnerOf } from '../../store/specs/standby.ts'
import type { Backup } from '../../store/tables/backups.ts'
import { slotKey } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'

export interface DutySources {
  readonly store: StoreView
  readonly pairs: () => readonly Pick<LocalPair, 'pair' | 'turn' | 'isPrimary'>[]
}

export type Duty =
  /** `turn` is 0 if there is no pair. */
  | { readonly type: 'active'; readonly turn: number }
  | { readonly type: 'standby' }
  /** The agent has not loaded the pair yet. */
  | { readonly type: 'unknown' }

export function dutyOf({ store, pairs }: DutySources, backup: Backup): Duty {
  const local = pairs().find(({ pair }) => slotKey(pair) === slotKey(backup))
  if (local !== undefined)
    return local.isPrimary ? { type: 'active', turn: local.turn } : { type: 'standby' }
  if (backup.isStandby === true) return { type: 'standby' }
  const pair = findPair(store, backup)
  const isPaired = pair !== undefined && partnerOf(pair, backup.nodeId) !== undefined
  return isPaired ? { type: 'unknown' } : { type: 'active', turn: 0 }
}

/** What a primary knows about the other node's branch. Both are false without a pair. */
export interface Standing {
  /** The other node is in contact, and has no later turn. */
  readonly isUndisputed: boolean
  /** This node has taken over, and has not seen the other node's data since. */
  readonly isProvisional: boolean
}

export function standingOf(pairs: readonly PairState[], backup: Backup): Standing {
  const local = pairs.find(({ pair }) => slotKey(pair) === slotKey(backup))
  const { isPrimary = false, turn = 0, partner, rollback } = local ?? {}
  return {
    isUndisputed: isPrimary && partner !== undefined && partner.turn <= turn,
    isProvisional: rollback !== undefined && rollback.keptAs === undefined,
  }
}

/** Returns the assignment that a standby's one replaces in a takeover. */
export function primaryBackupOf(store: StoreView, backup: Backup): Backup | undefined {
  if (backup.isStandby !== true) return undefined
  return store
    .find('backups', 'serviceId', backup.serviceId)
    .find(({ slot, isStandby }) => slot === backup.slot && isStandby !== true)
}
