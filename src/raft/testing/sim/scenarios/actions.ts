/** The actions that make up a schedule: client calls, faults and operator actions. */
import { type WriteKind } from '../environment/sim-disk.ts'

/** Events that can precede the isolation of the leader in a `leaseRace` operation. */
export const PRELUDES = ['nothing', 'transfer', 'stall', 'reset', 'restart'] as const

/** `restartFollowers` restarts the members that are still in contact with the leader. */
export type Prelude = (typeof PRELUDES)[number] | 'restartFollowers'

/** How the source stream of a restore behaves. Repeated values are chosen more often. */
export const SOURCE_BEHAVIOURS = [
  'complete',
  'complete',
  'complete',
  'failing',
  'wrongSize',
] as const

/** An operator action. Times are virtual milliseconds. See `schedule.ts` for targets. */
export type Operation = { readonly atMs: number } & (
  | { readonly type: 'leaseRead'; readonly target: number; readonly key: number }
  | {
      readonly type: 'leaseRace'
      readonly prelude: Prelude
      readonly target: number
      readonly key: number
      /** Delay between the prelude and the partition. */
      readonly delayMs: number
      readonly durationMs: number
      /** How far the leader's wall clock is set back beforehand. */
      readonly wallClockRewindMs: number
    }
  | { readonly type: 'wallClock'; readonly target: Target; readonly jumpMs: number }
  | {
      readonly type: 'stage'
      readonly target: number
      /** Whether staging is requested twice concurrently. */
      readonly twice: boolean
      /** Delay after which the server is removed. 0 means never. */
      readonly removeAfterMs: number
    }
  | {
      readonly type: 'restore'
      readonly sourceBehaviour: (typeof SOURCE_BEHAVIOURS)[number]
      /** Delay between chunks of the source. */
      readonly chunkDelayMs: number
    }
  | {
      readonly type: 'reload'
      readonly target: Target
      readonly electionTicks: number
      readonly heartbeatTicks: number
      readonly snapshotThreshold: number
    }
  | { readonly type: 'leave'; readonly target: Target; readonly durationMs: number }
  | {
      readonly type: 'boundedRead'
      readonly target: Target
      readonly key: number
      readonly boundMs: number
      /**
       * How long the read waits for the node to confirm that its state is recent enough. 0 means
       * that it does not wait.
       */
      readonly waitMs: number
    }
)

/** The current leader, or a node by index. */
export type Target = number | 'leader'

/** Shapes of partitions; see `partitions.ts`. */
export const SHAPES = [
  'split',
  'oneWay',
  'isolate',
  'dropOutbound',
  'dropInbound',
  'bridge',
  'ring',
] as const

/**
 * A partition shape. `oldVersusNew` puts the old nodes on one side, and the new nodes and the
 * target node on the other. With `pair`, the target node and one other node can reach only each
 * other.
 */
export type Shape = (typeof SHAPES)[number] | 'oldVersusNew' | 'pair'

/** Kinds of membership change. */
export const CHANGES = ['learner', 'voter', 'promote', 'demote', 'remove', 'swap'] as const

export type Change = (typeof CHANGES)[number]

/** One external input to a run. */
export type Action = Operation | CallOrFault

/** A client call or a fault. Times are virtual milliseconds. */
type CallOrFault = { readonly atMs: number } & (
  | {
      readonly type: 'write'
      readonly target: Target
      readonly key: number
      readonly count: number
      readonly swap: boolean
      readonly padding: number
    }
  | { readonly type: 'read'; readonly target: Target; readonly key: number }
  | {
      readonly type: 'crash' | 'failWrite' | 'pause'
      readonly target: Target
      readonly durationMs: number
    }
  | {
      readonly type: 'crashAtWrite'
      readonly target: Target
      readonly write: WriteKind
      readonly durationMs: number
    }
  | { readonly type: 'blackout'; readonly durationMs: number }
  | {
      readonly type: 'partition'
      readonly shape: Shape
      readonly target: Target
      readonly sideMask: number
      readonly durationMs: number
    }
  | {
      /** Heavy loss of frames sent to some nodes. */
      readonly type: 'lossy'
      /** Bit n is set if frames sent to the n-th node are affected. */
      readonly nodeMask: number
      readonly loss: number
      /**
       * Whether to drop all frames that carry entries, like a path that loses all large packets.
       */
      readonly blackHole: boolean
      readonly durationMs: number
    }
  | {
      readonly type: 'clog'
      readonly from: Target
      readonly to: Target
      readonly durationMs: number
    }
  | {
      readonly type: 'resetLink'
      readonly from: Target
      readonly to: Target
      readonly durationMs: number
    }
  | {
      readonly type: 'slowDisk'
      readonly target: Target
      /** Mean duration of a write while the disk is slow. */
      readonly meanMs: number
      readonly durationMs: number
    }
  | {
      readonly type: 'clock'
      readonly target: Target
      readonly rate: number
      readonly jumpMs: number
    }
  | { readonly type: 'member'; readonly change: Change; readonly target: number }
  | { readonly type: 'snapshot' | 'transfer'; readonly target: Target }
  | { readonly type: 'loseDisk'; readonly target: Target }
)
