/** This node's pairs, as the volume copies and the API see them. */
import type { TaskRecord } from '../../runtime/task-directory.ts'
import type { Pair } from '../../store/specs/standby.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type {
  Activity,
  DataState,
  PairMessage,
  Situation,
  TakeoverRequest,
  Verdict,
} from '../../store/takeover-rule.ts'
import type { MeshRequests } from '../../base/mesh-method.ts'

/** A snapshot of one pair. */
export interface LocalPair {
  readonly pair: Pair
  readonly partnerNodeId: string
  /** The highest turn that this node has heard of, and whether it is this node's. */
  readonly turn: number
  readonly isPrimary: boolean
  /** A standby whose verdict is `run` is trying to take over. */
  readonly verdict: Verdict
  /** The slot's task on this node that is furthest along, with its latest status. */
  readonly task: Task | undefined
  readonly activity: Activity
  /** Whether the task is `stuck`, or keeps failing to start. */
  readonly isStuck?: boolean
  /** Whether none of the slot's containers on this node is starting, running or stopping. */
  readonly isStopped: boolean
  /** Whether this node may start on data from an earlier turn: its own, or on request. */
  readonly acceptsStale: boolean
  /** The kept volume on which an operator is asking this node to take over. */
  readonly keptVolume?: string | undefined
  /** Undefined while the partner is silent. */
  readonly partner: PairMessage | undefined
  /** Whether no takeover is under way, and the partner has not been silent for long. */
  readonly isRoutine?: boolean
  /** Whether the silent partner's keeper confirms that it is running the task. */
  readonly isPartnerServing?: boolean
  /** Whether this node became the primary in a planned takeover, since its daemon started. */
  readonly isPlanned?: boolean
  /** Whether this node has just started, and has not heard its partner yet. */
  readonly isBooting?: boolean
  /** On a primary with data whose partner is lost: whether no client has used it since. */
  readonly isUnused?: boolean | undefined
}

export interface LocalPairs {
  list(): readonly LocalPair[]
  /** Calls `listener` when the result of `list` changes. Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void
}

export interface PairPace {
  /** The real time between copies. */
  readonly intervalMs: number
  /** Set if that is longer than the service's interval, because the pauses are long. */
  readonly isStretched?: boolean | undefined
  /** The share of time for which the task is paused, if that is too large. */
  readonly pausedShare?: number | undefined
}

export interface PairCopy {
  /** The state of the standby's copy. On the primary, it is the last that the standby confirmed. */
  readonly state: DataState
  /** When its snapshot was taken, by this node's wall clock. For display only. */
  readonly takenMs?: number | undefined
  /** The snapshot's time on the monotonic clock, or -Infinity if the copy's age is unknown. */
  readonly takenMonotonicMs?: number | undefined
  /** The number of copies since the daemon started. Each one ends the two nodes' branches. */
  readonly count?: number | undefined
  /** The number of times since the daemon started that this node has begun a copy's snapshot. */
  readonly snapshots?: number | undefined
  /** On a primary: identifies the last of those snapshots, once it has been taken. */
  readonly snapshotId?: string | undefined
  /** On a standby: identifies the snapshot in its volumes, even if it has not been confirmed. */
  readonly copyId?: string | undefined
  /** Only on a primary. */
  readonly pace?: PairPace | undefined
  /** On a standby: whether the copy was long overdue when the primary was lost. */
  readonly isOld?: boolean | undefined
  /** On a deposed primary. It is checked while the verdict is `await-partner`. */
  readonly ownWrites?: Situation['ownWrites']
  /** Why copies are failing or overdue, or why this one cannot be used. */
  readonly error?: string | undefined
  /** The volumes under which the standby has kept diverged data, oldest first. */
  readonly keptAs?: readonly string[] | undefined
  /** Describes the kept volumes that this node has recently removed to make room. */
  readonly removal?: string | undefined
  /** On a primary: those of {@link keptAs} that the copies of this turn have set aside. */
  readonly newlyKept?: readonly string[] | undefined
  /** On a primary that yields: the partner's request, once a final copy has been made. */
  readonly granted?: string | undefined
  /** On a standby: its request, if the final copy has failed with {@link error}. */
  readonly refused?: string | undefined
  /** On a stuck primary: whether its final copy has yet to succeed or fail. */
  readonly isCopying?: boolean | undefined
}

/** Keeps the standbys' volumes current. Implemented by the volume copies feature. */
export interface PairCopies extends AsyncDisposable {
  /** It is called several times a second, so it must not use the disk. */
  copyOf(local: LocalPair): PairCopy
}

/** The writes that a takeover has left behind. Times are by the wall clock, for display only. */
export interface Rollback {
  /** When the two nodes last had the same data. */
  readonly fromMs?: number | undefined
  /** When this node took over. The other one may have written for longer, if it was cut off. */
  readonly untilMs: number
  readonly isCopyOld?: boolean | undefined
  /** Set if the other node has had no request from a client in that period, as far as is known. */
  readonly isUnused?: boolean | undefined
  /** The volumes in which the other node has kept the writes, once it has returned. */
  readonly keptAs?: readonly string[] | undefined
}

export interface PairState extends LocalPair {
  readonly copy: PairCopy
  /** Why this node could not take over by itself now. Undefined on the primary. */
  readonly obstacle: string | undefined
  /** Only on the primary. */
  readonly rollback?: Rollback | undefined
}

export interface TakeoverOptions extends Omit<TakeoverRequest, 'id'> {
  /** Starts on this kept volume, and on those that were kept with it. Needs `acceptsStale`. */
  readonly keptVolume?: string | undefined
  readonly signal: AbortSignal
}

/** What an operator can see and do on one node, with or without a leader. */
export interface LocalControls {
  pairs(): readonly PairState[]
  heldTasks(): readonly Task[]
  /**
   * Stops any task of a service. It and its local successors then wait, across reboots, until
   * `release`. Resolves once the container has stopped.
   * @throws NOT_FOUND, FAILED_PRECONDITION, STORAGE_FULL
   */
  hold(taskId: string, signal: AbortSignal): Promise<void>
  /** @throws NOT_FOUND, FAILED_PRECONDITION, STORAGE_FULL */
  release(taskId: string): Promise<void>
  /**
   * Resolves once this node is the primary of the task's slot. A reachable primary first stops and
   * makes a final copy, unless `acceptsStale` is set. If `signal` aborts, that primary resumes.
   * @throws NOT_FOUND, FAILED_PRECONDITION; the signal's reason
   */
  takeOver(taskId: string, options: TakeoverOptions): Promise<void>
}

/** `up` means that the daemon is listening or is being restarted. */
export type MachineState = 'up' | 'refusing' | 'silent'

/** Examines the network between this node and a partner. */
export interface PartnerProbes {
  /** Whether anything other than the partner answers. */
  isConnected(partnerNodeId: string, signal: AbortSignal): Promise<boolean>
  machineOf(partnerNodeId: string, signal: AbortSignal): Promise<MachineState>
  /** Returns the pairs whose task is running on the partner, according to its keeper. */
  servedPairs(
    partnerNodeId: string,
    pairIds: readonly string[],
    signal: AbortSignal,
  ): Promise<ReadonlySet<string>>
}

/** The task of a pair that has a container on this node, and may keep it. */
export interface PairedTask {
  readonly pairId: string
  readonly record: TaskRecord
  readonly hasData: boolean
  /** Undefined while the partner is silent. */
  readonly heardPartnerId: string | undefined
}

/** The keeper and the kernel, which keep working for a pair while the daemon is down. */
export interface PairHost {
  /** Returns the requests from other machines since the last call, if they can be counted. */
  takeRequests(pairIds: readonly string[]): Promise<ReadonlyMap<string, number>>
  /** Vouches and counts for the `paired` tasks only. `all` has this node's unfinished tasks. */
  follow(paired: readonly PairedTask[], all: readonly TaskRecord[]): Promise<void>
}

export interface PartnerSupport {
  readonly mesh: MeshRequests<[{ readonly signal: AbortSignal; readonly timeoutMs: number }]>
  readonly load: () => Promise<{ readonly probes: PartnerProbes; readonly host: PairHost }>
}
