/** The table of tasks. A task is one attempt to run a service's container. */
import { SwarmError } from '../../base/errors.ts'
import { genericResources } from '../specs/reserved-resources.ts'
import type { GenericResource } from '../specs/generic-resources.ts'
import type { TaskContract } from '../specs/partition-contract.ts'
import {
  fields,
  identifier,
  listOf,
  maybe,
  natural,
  oneOf,
  record,
  text,
} from '../transactions/shape.ts'
import type { TaskSpec } from '../specs/spec.ts'
import { volumeVersion, type VolumeVersion } from '../specs/volume-version.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { networkAttachments, type NetworkAttachment } from './networks.ts'
import { allocatedPorts, taskTemplate, type AllocatedPort } from './services.ts'

/** Task states in order. A state never moves backwards (swarmkit `design/task_model.md`). */
export const TASK_STATES = [
  'new',
  'pending',
  'assigned',
  'accepted',
  'preparing',
  'ready',
  'starting',
  'running',
  'complete',
  'shutdown',
  'failed',
  'rejected',
  'remove',
  'orphaned',
] as const

/** `remove` is only used as a desired state, never as an observed one. */
export type TaskState = (typeof TASK_STATES)[number]

const TASK_STATE_RANK: ReadonlyMap<TaskState, number> = new Map(
  TASK_STATES.map((state, rank) => [state, rank]),
)

const RUNNING_RANK = TASK_STATES.indexOf('running')

/** Returns a negative number, zero or a positive number if `a` is before, equal to or after `b`. */
export function compareTaskStates(a: TaskState, b: TaskState): number {
  return (TASK_STATE_RANK.get(a) ?? 0) - (TASK_STATE_RANK.get(b) ?? 0)
}

/** Whether a task in this observed state will never run again. */
export function isTerminal(state: TaskState): boolean {
  return (TASK_STATE_RANK.get(state) ?? 0) > RUNNING_RANK
}

/** The state that the task's node observed. */
export interface TaskStatus {
  readonly state: TaskState
  /** RFC 3339 time from the observer's wall clock. For display only. */
  readonly timestamp: string
  /** A user-facing message, such as `started` or `preparing`. */
  readonly message: string
  /** Why the task failed or is stuck: `no suitable node (…)`, `task: non-zero exit (1)`. */
  readonly err?: string
  readonly container?: { readonly id: string; readonly pid: number; readonly exitCode?: number }
  /**
   * The health check's state, if the task has one. It is `starting` until a check passes, which
   * makes the task RUNNING, and `unhealthy` until the task has ended.
   */
  readonly health?: 'starting' | 'healthy' | 'unhealthy'
  /** Only in Compose projects. Older releases ignore it. Read it with `startTimesOf`. */
  readonly startTimes?: StartTimes
  /**
   * The node ports on which the task listens. If absent, it listens on `Task.address` at the target
   * ports. The process executor has no address per task and reports a loopback port for each.
   */
  readonly ports?: readonly { readonly targetPort: number; readonly hostPort: number }[]
  /** The result of `Task.reload`, once the node has reported it. */
  readonly reload?: {
    readonly specVersion: number
    /** Why the container still has the old configs. Absent if it has the new ones. */
    readonly err?: string
  }
  /**
   * The local volumes on which the task was started. Every status of a task that has had a
   * container carries them. Requires the `volumeIdentities` feature.
   */
  readonly volumes?: readonly { readonly name: string; readonly version: VolumeVersion }[]
  /** The volumes for which the task is waiting, because its node lacks the expected data. */
  readonly missingVolumes?: readonly string[]
  /** Read it with `pairReportOf`. Requires the `standbys` feature. */
  readonly pair?: PairReport
}

/** What a task and its predecessors have learnt about the time that it takes to become healthy. */
interface StartTimes {
  /** Duration of the last successful start, or 0 if none is known. */
  readonly neededMs: number
  /** The time that a start has run out of since then, or 0. */
  readonly exceededMs: number
}

/** A node's view of the pair of a task's slot. */
export interface PairReport {
  readonly id: string
  /** The highest turn that the node has heard of. */
  readonly turn: number
  /** Whether the node waits as the standby, and has the image and the data to take over. */
  readonly isReady: boolean
  /** Set if the primary's daemon is silent, and its keeper confirms that the task is running. */
  readonly isPrimaryServing?: boolean
  /** Set if the standby has a reason to wait for longer than usual before it takes over. */
  readonly waitsLonger?: boolean
  /** Set once the standby has given up on the leader's request to take over. */
  readonly hasDeclined?: boolean
  /** The copy on which the primary has taken over, while its partner may hold later writes. */
  readonly rollback?: {
    readonly takenMs: number
    readonly ageMs: number
    readonly isCopyOld: boolean
  }
}

/** Marks a task as its slot's standby, and thereby defines a pair (`specs/standby.ts`). */
export interface TaskStandby {
  /** Stays the same for as long as the same two nodes share the slot. */
  readonly pairId: string
  /** The primary: the node that runs the slot in `turn`. */
  readonly partnerNodeId: string
  /** The number of takeovers that the leader has adopted. */
  readonly turn: number
  readonly delayMs: number
  /** Asks it to take over from `turn`, after a final copy. Requires `requestedTakeovers`. */
  readonly isRequested?: true
}

/** A replacement of a running task's configs. */
export interface TaskReload {
  /** Version of the spec with the new configs. */
  readonly specVersion: number
  /** The signal to send to the task's process afterwards, such as `HUP`. */
  readonly signal: string
}

/** One attempt to run a service's container in one slot on one node. It never restarts or moves. */
export interface Task extends StoredObject {
  readonly serviceId: string
  /** The slot number, from 1 to the number of replicas. */
  readonly slot: number
  /** Empty until the scheduler has chosen a node. */
  readonly nodeId: string
  /** A copy of the service's template when the task was created. */
  readonly spec: TaskSpec
  readonly specVersion: number
  readonly serviceName: string
  readonly desiredState: TaskState
  readonly status: TaskStatus
  /**
   * The container's IPv4 address in the node's subnet. It is allocated when the task is assigned to
   * a node.
   */
  readonly address?: string
  /** The task's networks, if any, copied from its service's endpoint at creation. */
  readonly networks?: readonly NetworkAttachment[]
  readonly ports: readonly AllocatedPort[]
  /** The task that this one replaces, and the attempt number; see `successorTaskId`. */
  readonly predecessor?: string
  readonly attempt: number
  /**
   * Number of earlier attempts that were interrupted by their nodes; absent if there were none.
   * Requires the `interruptions` feature.
   */
  readonly interruptions?: number
  /**
   * End times (RFC 3339) of the slot's most recently restarted tasks, oldest first, up to the
   * restart policy's attempt limit. If absent, all attempts count, regardless of when they ended.
   */
  readonly restarts?: readonly string[]
  /**
   * The swarm's default log driver when the task was created, if the service specifies none.
   * Requires the `defaultLogDriver` feature.
   */
  readonly logDriver?: NonNullable<TaskSpec['LogDriver']>
  /** The generic resources of its node that the task holds, if any. */
  readonly genericResources?: readonly GenericResource[]
  /**
   * The key of the sealed environment, encrypted for the task's node
   * (`identity/node-encryption.ts`), in base64.
   */
  readonly environmentKey?: string
  /** Like `environmentKey`, for the registry credentials. */
  readonly accountKey?: string
  /** Like `environmentKey`, for the volume options. */
  readonly optionsKey?: string
  /** Like `environmentKey`, for each secret that the spec references, by secret ID. */
  readonly secretKeys?: Readonly<Record<string, string>>
  /** The most recent replacement of the task's configs, if there has been one. */
  readonly reload?: TaskReload
  /**
   * Set if the task missed an update, so that its slot returns to its spec if that update fails.
   * Only tasks created after this index count as failures. Requires the `returningNodes` feature.
   */
  readonly lateSince?: number
  /** The job iteration that the task belongs to. Requires the `jobs` feature. */
  readonly jobIteration?: number
  /** Nanoseconds to wait before `ready` may become `running`; set by the restart policy. */
  readonly restartDelay?: number
  /**
   * What the task does when its node cannot reach a leader. If absent, it keeps running. Requires
   * the `partitionContracts` feature.
   */
  readonly partition?: TaskContract
  /** Requires the `standbys` feature. */
  readonly standby?: TaskStandby
  /** The only site at which the task may run. Requires the `siteReplicas` feature. */
  readonly site?: string
  /**
   * The labels that its node had when the task was assigned, if its templates may read them.
   * Requires the `nodeLabelTemplates` feature.
   */
  readonly nodeLabels?: Readonly<Record<string, string>>
  /**
   * Set if the task is prepared while its predecessor runs (`specs/task-handover.ts`). Requires the
   * `handovers` feature.
   */
  readonly handover?: {
    /** On the predecessor's node, the task reserves only this much until it is told to start. */
    readonly extra?: {
      readonly nanoCpus: number
      readonly memoryBytes: number
      readonly genericResources: readonly GenericResource[]
    }
  }
}

/** Returns the IDs of the secrets that a task references but has no key for yet. */
export function secretsWithoutKeys({
  spec,
  secretKeys = {},
}: Pick<Task, 'spec' | 'secretKeys'>): readonly string[] {
  const { Secrets } = spec.ContainerSpec
  // Go clients send null for an empty list.
  return (Secrets ?? []).map(({ SecretID }) => SecretID).filter((id) => !(id in secretKeys))
}

/**
 * Whether the task still holds its addresses, ports and reservations. A task that has ended keeps
 * them while its desired state is not terminal, because its node may restart it.
 */
export function holdsResources({ status, desiredState }: Task): boolean {
  return !isTerminal(status.state) || !isTerminal(desiredState)
}

/** Key of the tasks' `slot` index. */
export function slotKey(task: Pick<Task, 'serviceId' | 'slot'>): string {
  return `${task.serviceId}/${task.slot}`
}

/** The minimum shape of a {@link TaskStatus}. */
export const taskStatus = fields({
  state: oneOf(TASK_STATES.filter((state) => state !== 'remove')),
  timestamp: text,
  message: text,
  err: maybe(text),
})

// Formats 1 to 3 accept any value in these fields, so they are checked when they are read.
const startedShape = listOf(fields({ name: text, version: volumeVersion }))
const missingShape = listOf(text)
const startTimesShape = fields({ neededMs: natural, exceededMs: natural })

export function startTimesOf({ startTimes: times }: TaskStatus): StartTimes {
  const isValid = times !== undefined && startTimesShape(times) === undefined
  return isValid ? times : { neededMs: 0, exceededMs: 0 }
}

export function startedVolumesOf({ status: { volumes } }: Task): TaskStatus['volumes'] {
  return volumes === undefined || startedShape(volumes) !== undefined ? undefined : volumes
}

/** Returns an empty list unless the task is waiting for its data. */
export function missingVolumesOf({ status: { missingVolumes: names } }: Task): readonly string[] {
  return names === undefined || missingShape(names) !== undefined ? [] : names
}

export function lacksData(task: Task): boolean {
  return missingVolumesOf(task).length > 0
}

/** The minimum shape of each field of a task. */
export const TASK_FIELDS = {
  id: identifier,
  serviceId: identifier,
  slot: natural,
  nodeId: text,
  spec: taskTemplate,
  specVersion: natural,
  serviceName: text,
  desiredState: oneOf(TASK_STATES),
  status: taskStatus,
  address: maybe(text),
  networks: networkAttachments,
  ports: allocatedPorts,
  predecessor: maybe(identifier),
  attempt: natural,
  interruptions: maybe(natural),
  restarts: maybe(listOf(text)),
  genericResources,
  logDriver: maybe(record),
  restartDelay: maybe(natural),
  jobIteration: maybe(natural),
  environmentKey: maybe(text),
  accountKey: maybe(text),
  optionsKey: maybe(text),
  secretKeys: maybe(record),
  reload: maybe(fields({ specVersion: natural, signal: text })),
  handover: maybe(record),
  site: maybe(text),
  nodeLabels: maybe(record),
  standby: maybe(
    fields({ pairId: identifier, partnerNodeId: identifier, turn: natural, delayMs: natural }),
  ),
  partition: maybe(
    fields({ mode: oneOf(['stop', 'single']), durationMs: natural, leaseId: identifier }),
  ),
}

export const tasks: TableDefinition<Task, 'serviceId' | 'nodeId' | 'slot'> = {
  indexes: {
    serviceId: (task) => task.serviceId,
    nodeId: (task) => task.nodeId,
    slot: slotKey,
  },
  // Only services with volumes or leases are looked up by slot.
  subdivisions: {
    slot: {
      parent: 'serviceId',
      parentOfObject: (task) => task.serviceId,
      parentOfKey: (key) => key.slice(0, key.lastIndexOf('/')),
    },
  },
  shape: fields(TASK_FIELDS),
  complete: enforceStateOrder,
}

/**
 * Returns `task`, after checking that neither its observed nor its desired state has moved
 * backwards.
 * @throws FAILED_PRECONDITION
 */
function enforceStateOrder(task: Task, before: Task | undefined): Task {
  if (before === undefined) return task
  const observed = compareTaskStates(task.status.state, before.status.state)
  const desired = compareTaskStates(task.desiredState, before.desiredState)
  if (observed < 0 || desired < 0) {
    throw new SwarmError('FAILED_PRECONDITION', `task ${task.id}: states only go forward`)
  }
  return task
}

const HOST_NETWORK = 'host'

/** Whether the task shares its node's network stack. */
export function isOnHostNetwork(task: Pick<Task, 'networks'>): boolean {
  return (task.networks ?? []).some(({ networkId }) => networkId === HOST_NETWORK)
}
