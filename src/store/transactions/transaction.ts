/**
 * Transactions are the only way to change the store. Each Raft entry holds one transaction, which
 * is atomic and has the same effect on every replica. A transaction that breaks a rule (a stale
 * version, a duplicate name, a missing object) is still committed, but it has no effect and its
 * result is an error.
 *
 * A request ID makes it safe to retry after an unknown outcome: the state machine keeps the results
 * of the last `REQUEST_HISTORY_MAX` IDs and returns the original result again. Sources: swarmkit
 * `design/store.md`; Ongaro §6.3 (exactly-once).
 */
import type { ErrorCode } from '../../base/errors.ts'
import type { Requester } from '../../identity/requester.ts'
import type { Origin } from '../audit/audit-event.ts'
import type { ScalingDecision } from '../audit/scaling-decision.ts'
import type { ViolationReport } from '../audit/violation-report.ts'
import type { SealedPart } from '../specs/sealed-parts.ts'
import type { ConfigReference } from '../specs/spec.ts'
import type { TableName, Tables } from '../tables.ts'
import type { ContainerEndpoint } from '../tables/attachments.ts'
import type { BackupStatus } from '../tables/backups.ts'
import type { CopyState } from '../tables/image-copies.ts'
import type { NodeDescription } from '../tables/nodes.ts'
import type { TaskReload, TaskState, TaskStatus } from '../tables/tasks.ts'
import type { OverrideReport } from '../audit/override-report.ts'

/** An object as a proposer submits it. The state machine adds `meta`. */
export type Draft<T> = Omit<T, 'meta'>

/** Inserts an object. Fails with ALREADY_EXISTS if the ID or a unique name is taken. */
export type CreateAction<Name extends TableName = TableName> = {
  readonly [T in Name]: {
    readonly type: 'create'
    readonly table: T
    readonly object: Draft<Tables[T]>
  }
}[Name]

/** Replaces an object. Fails with OUT_OF_SEQUENCE if `version` is not its `meta.version`. */
export type UpdateAction<Name extends TableName = TableName> = {
  readonly [T in Name]: {
    readonly type: 'update'
    readonly table: T
    readonly object: Draft<Tables[T]>
    readonly version: number
  }
}[Name]

/** Returns the action that creates `object`, or that replaces this version of `stored` with it. */
export function putAction<T extends TableName>(
  table: T,
  object: Draft<Tables[T]>,
  stored: Tables[T] | undefined,
): CreateAction<T> | UpdateAction<T> {
  if (stored === undefined) return { type: 'create', table, object }
  return { type: 'update', table, object, version: stored.meta.version }
}

/** Deletes an object. Fails with OUT_OF_SEQUENCE if `version` is given and does not match. */
interface RemoveAction {
  readonly type: 'remove'
  readonly table: TableName
  readonly id: string
  readonly version?: number
}

/**
 * A node's report on one of its tasks. It only changes `status`. A report is silently dropped if
 * the task is unknown, or if the report contains neither a later state nor new details for the
 * stored state.
 */
export interface ObserveTaskAction {
  readonly type: 'observeTask'
  readonly id: string
  readonly nodeId: string
  readonly status: TaskStatus
}

/** A node's report on itself. It only changes `description`, `addresses` and `advertiseHost`. */
export interface ObserveNodeAction {
  readonly type: 'observeNode'
  readonly id: string
  readonly description: NodeDescription
  readonly addresses: readonly string[]
  readonly advertiseHost: string
}

/**
 * A node's report on an image copy that is assigned to it. It only changes `state` and `message`,
 * and does nothing if the copy has been removed.
 */
export interface ObserveCopyAction {
  readonly type: 'observeCopy'
  readonly id: string
  readonly nodeId: string
  readonly state: CopyState
  readonly message: string
}

/**
 * A node's report on a scheduled backup. It only changes `status`, and does nothing unless the
 * backup is assigned to that node.
 */
export interface ObserveBackupAction {
  readonly type: 'observeBackup'
  readonly id: string
  readonly nodeId: string
  readonly status: BackupStatus
}

/**
 * A node's report of the repositories in which it has named images (`local-repositories.ts`). It
 * skips those that are already recorded, and those that do not fit in the table.
 */
export interface RecordRepositoriesAction {
  readonly type: 'recordRepositories'
  readonly ids: readonly string[]
}

/**
 * Records a restart that a node performed locally: `predecessor` ended with `status`, and the node
 * created its successor from the same spec, in the same slot. The successor's ID is
 * `successorTaskId(predecessor)` (`restart-policy.ts`). The action sets the predecessor's desired
 * state to `shutdown`, and does nothing if the successor already exists. It fails with
 * FAILED_PRECONDITION if the predecessor is gone or should no longer run, and the node then stops
 * the successor.
 */
export interface RestartTaskAction {
  readonly type: 'restartTask'
  readonly predecessor: string
  readonly nodeId: string
  /** The predecessor's last status, which must be terminal. */
  readonly status: TaskStatus
  /** The successor's first status. */
  readonly successorStatus: TaskStatus
}

/**
 * Sets a task's desired state on behalf of the leader. It only moves `desiredState` forward, so it
 * needs no version and never conflicts with the node's reports. It does nothing for an unknown
 * task.
 */
export interface DesireTaskAction {
  readonly type: 'desireTask'
  readonly id: string
  readonly desiredState: TaskState
}

/**
 * Asks a running task to switch to new configs. It only changes `specVersion`, `reload` and the
 * configs in `spec`, so like {@link DesireTaskAction} it needs no version. It does nothing for an
 * unknown task.
 */
export interface ReloadTaskAction {
  readonly type: 'reloadTask'
  readonly id: string
  readonly configs: readonly ConfigReference[]
  readonly reload: TaskReload
}

/**
 * The autoscaler's change of a service's replica count. It leaves the spec version and the previous
 * spec alone, so it replaces no task, cannot be rolled back and does not conflict with a user's
 * update. Fails with OUT_OF_SEQUENCE if the service has another spec version or count by now.
 */
export interface ScaleServiceAction {
  readonly type: 'scaleService'
  readonly id: string
  readonly specVersion: number
  readonly decision: ScalingDecision
}

/**
 * Records an audit event for access to a task's container, such as `exec`. It changes no object.
 */
interface UseTaskAction {
  readonly type: 'useTask'
  readonly id: string
}

/** Records that a manager has sent a secret to a node outside the log. */
interface ExposeSecretAction {
  readonly type: 'exposeSecret'
  readonly nodeId: string
  readonly secretId: string
}

/** Records an audit event for access to a node's volume. It changes no object. */
interface UseVolumeAction {
  readonly type: 'useVolume'
  readonly nodeId: string
  readonly name: string
  readonly action: 'use' | 'update' | 'remove'
}

/**
 * A node's report that a workload violated the policy. It becomes an audit event, and changes no
 * object. An entry has at most one event, so a transaction should hold no other action.
 */
export interface ReportViolationAction {
  readonly type: 'reportViolation'
  readonly nodeId: string
  readonly report: ViolationReport
}

/** Like {@link ReportViolationAction}, for an operator's command on one of the node's tasks. */
export interface ReportOverrideAction {
  readonly type: 'reportOverride'
  readonly nodeId: string
  readonly report: OverrideReport
}

/**
 * Raises the swarm's format (`format.ts`). No other entry may use a format newer than the swarm's.
 */
export interface RaiseFormatAction {
  readonly type: 'raiseFormat'
  /** ID of the cluster object. */
  readonly cluster: string
  /** The new format. It must equal the format of this entry. */
  readonly format: number
  /**
   * The oldest release that can read the format. Every release can decode this field, even if it
   * does not know the format.
   */
  readonly release: string
}

/**
 * Replaces a part of the spec that older releases stored in clear text with its ciphertext, in a
 * service's specs and in its tasks. The spec versions do not change, so no task is replaced. Fails
 * with OUT_OF_SEQUENCE if `version` is not the service's current version.
 */
export interface SealAction {
  readonly type: 'seal'
  readonly service: string
  readonly version: number
  /** The part to seal (`sealed-parts.ts`). */
  readonly part: SealedPart['sealed']
  /**
   * The location and ciphertext of each distinct value. Every occurrence of the value is replaced.
   */
  readonly boxes: readonly {
    /** Where to find the clear-text value: `spec`, `previousSpec` or a task ID. */
    readonly place: string
    readonly box: string
  }[]
  /** Each task's key for the part (such as `Task.environmentKey`), by task ID. */
  readonly taskKeys: Readonly<Record<string, string>>
}

/**
 * A node's report on the networks that one of its standalone containers is on. An empty list
 * removes the attachment. The rules are in `attach-container.ts`.
 */
interface AttachContainerAction extends ContainerEndpoint {
  readonly type: 'attachContainer'
}

/** One step of a transaction. */
export type Action =
  | CreateAction
  | UpdateAction
  | RemoveAction
  | DesireTaskAction
  | ObserveTaskAction
  | RestartTaskAction
  | ObserveNodeAction
  | ObserveCopyAction
  | ObserveBackupAction
  | RecordRepositoriesAction
  | RaiseFormatAction
  | SealAction
  | ReloadTaskAction
  | ScaleServiceAction
  | UseTaskAction
  | UseVolumeAction
  | ExposeSecretAction
  | ReportViolationAction
  | ReportOverrideAction
  | AttachContainerAction

/** The content of one Raft entry. */
export interface Transaction {
  /** Identifies the operation and stays the same across retries. It has 25 base-36 digits. */
  readonly requestId: string
  /** RFC 3339 time from the proposer's wall clock. It becomes `createdAt` and `updatedAt`. */
  readonly at: string
  readonly actions: readonly Action[]
  /** The user who requested the transaction, if any. Requires the `auditEvents` feature. */
  readonly origin?: Origin | undefined
}

/** The result of applying a transaction. */
export type TransactionResult =
  | { readonly ok: true; readonly index: number }
  | {
      readonly ok: false
      readonly index: number
      readonly code: ErrorCode
      readonly message: string
    }

/** Maximum number of actions in one transaction. The caller must split a longer list. */
export const TRANSACTION_ACTIONS_MAX = 200

/** Maximum size of an encoded transaction, as in SwarmKit. A larger one is INVALID_ARGUMENT. */
export const TRANSACTION_BYTES_MAX = 1.5 * 1024 * 1024

/** Number of request IDs whose results are remembered before the oldest is dropped. */
export const REQUEST_HISTORY_MAX = 10_000

export interface ProposeOptions {
  /** Set by a caller that may retry. By default a new ID is generated. */
  readonly requestId?: string
  readonly signal?: AbortSignal
  /** The requester, for the audit log. Omitted until the swarm supports `auditEvents`. */
  readonly origin?: Origin | undefined
  /**
   * The proposal is rejected if the swarm's format is older than this, because older releases would
   * store the change but ignore it.
   */
  readonly minimumFormat?: number | undefined
}

/**
 * Proposes transactions from any node. The leader applies them directly, and other nodes forward
 * them to the leader. A proposal is retried with the same request ID while its outcome is unknown.
 * The promise resolves once *this* node's store has applied the transaction, so a caller can read
 * its own write.
 */
export interface Proposer {
  /**
   * @throws SwarmError with the code of a rejected transaction, or NO_LEADER, TIMED_OUT (it may
   * still take effect), PERMISSION_DENIED (a worker wrote to another node's object), SHUTTING_DOWN
   * or ABORTED
   */
  propose(actions: readonly Action[], options?: ProposeOptions): Promise<{ readonly index: number }>
}

/** Wraps `proposer` so that its proposals are attributed to `requester` on the node `nodeId`. */
export function onBehalfOf(
  proposer: Proposer,
  requester: Requester | undefined,
  nodeId: string,
): Proposer {
  if (requester === undefined) return proposer
  const origin = { ...requester, nodeId }
  return { propose: (actions, options) => proposer.propose(actions, { ...options, origin }) }
}
