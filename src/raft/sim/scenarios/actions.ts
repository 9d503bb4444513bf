/** The actions that make up a schedule: client calls, faults and operator actions. */
import { type WriteKind } from '../environment/sim-disk.ts'

/** The event that precedes a leader's isolation. */
export const PRELUDES = ['nothing', 'transfer', 'stall', 'reset', 'restart'] as const

/** `restartFollowers` restarts the members that are still in contact with the leader. */
export type Prelude = (typeof PRELUDES)[number] | 'restartHearing'

/** Outcomes of reading the source of a restore. Repeated values are more likely. */
export const RESTORE_FATES = ['whole', 'whole', 'whole', 'broken', 'wrongSize'] as const

/** An operator action. Times are virtual milliseconds. See `schedule.ts` for targets. */
export type Operation = { readonly atMs: number } & (
  | { readonly type: 'leaseRead'; readonly who: number; readonly key: number }
  | {
      readonly type: 'cutLeader'
      readonly prelude: Prelude
      readonly who: number
      readonly key: number
      /** Delay between the prelude and the partition. */
      readonly delayMs: number
      readonly forMs: number
      /** How far the leader's wall clock is set back beforehand. */
      readonly wallBackMs: number
    }
  | { readonly type: 'wallClock'; readonly who: Who; readonly leapMs: number }
  | {
      readonly type: 'stage'
      readonly who: number
      /** Whether staging is requested twice concurrently. */
      readonly twice: boolean
      /** Delay after which the server is removed. 0 means never. */
      readonly removeMs: number
    }
  | {
      readonly type: 'restore'
      readonly fate: (typeof RESTORE_FATES)[number]
      /** Delay between chunks of the source. */
      readonly gapMs: number
    }
  | {
      readonly type: 'reload'
      readonly who: Who
      readonly electionTicks: number
      readonly heartbeatTicks: number
      readonly snapshotThreshold: number
    }
  | { readonly type: 'leave'; readonly who: Who; readonly forMs: number }
  | {
      readonly type: 'boundedRead'
      readonly who: Who
      readonly key: number
      readonly boundMs: number
      /** How long the read waits for proof of freshness. 0 means that it does not wait. */
      readonly waitMs: number
    }
)

/** The current leader, or a node by index. */
export type Who = number | 'leader'

/** Shapes of partitions; see `partitions.ts`. */
export const SHAPES = ['split', 'oneWay', 'isolate', 'mute', 'deaf', 'bridge', 'ring'] as const

/**
 * `oldVersusNew` separates the old nodes from the new ones and the target node. With `pair`, the
 * target node and one other node can reach only each other.
 */
export type Shape = (typeof SHAPES)[number] | 'generations' | 'pair'

/** Kinds of membership change. */
export const CHANGES = ['learner', 'voter', 'promote', 'demote', 'remove', 'swap'] as const

export type Change = (typeof CHANGES)[number]

/** One external input to a run. */
export type Action = Operation | Fault

/** A client call or a fault. Times are virtual milliseconds. */
type Fault = { readonly atMs: number } & (
  | {
      readonly type: 'write'
      readonly who: Who
      readonly key: number
      readonly count: number
      readonly swap: boolean
      readonly padding: number
    }
  | { readonly type: 'read'; readonly who: Who; readonly key: number }
  | { readonly type: 'crash' | 'failWrite' | 'pause'; readonly who: Who; readonly forMs: number }
  | {
      readonly type: 'crashAtWrite'
      readonly who: Who
      readonly write: WriteKind
      readonly forMs: number
    }
  | { readonly type: 'blackout'; readonly forMs: number }
  | {
      readonly type: 'partition'
      readonly shape: Shape
      readonly who: Who
      readonly sides: number
      readonly forMs: number
    }
  | {
      /** Heavy loss of frames sent to some nodes. */
      readonly type: 'storm'
      /** Bit n is set if frames sent to the n-th node are affected. */
      readonly machines: number
      readonly loss: number
      /** Drops all frames with entries, like a path that loses all large packets. */
      readonly blackHole: boolean
      readonly forMs: number
    }
  | { readonly type: 'clog'; readonly from: Who; readonly to: Who; readonly forMs: number }
  | { readonly type: 'resetLink'; readonly from: Who; readonly to: Who; readonly forMs: number }
  | {
      readonly type: 'slowDisk'
      readonly who: Who
      /** Mean duration of a write while the disk is slow. */
      readonly meanMs: number
      readonly forMs: number
    }
  | { readonly type: 'clock'; readonly who: Who; readonly rate: number; readonly leapMs: number }
  | { readonly type: 'member'; readonly change: Change; readonly who: number }
  | { readonly type: 'snapshot' | 'transfer'; readonly who: Who }
  | { readonly type: 'loseDisk'; readonly who: Who }
)
