/** The table of tasks: attempts to run a service's container. */
import { SwarmError } from '../../base/errors.ts'
import { genericResources } from '../specs/reserved-resources.ts'
import type { GenericResource } from '../specs/generic-resources.ts'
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
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { networkAttachments } from './networks.ts'
import type { NetworkAttachment } from './networks.ts'
import { allocatedPorts, taskTemplate } from './services.ts'
import type { AllocatedPort } from './services.ts'

/** Task states in order; a state never goes back (swarmkit `design/task_model.md`). */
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

/** A state of a task. `remove` is only ever desired, never observed. */
export type TaskState = (typeof TASK_STATES)[number]

const TASK_STATE_RANK: ReadonlyMap<TaskState, number> = new Map(
  TASK_STATES.map((state, rank) => [state, rank]),
)

/** Negative, zero or positive as `a` comes before, equals, or comes after `b`. */
export function compareTaskStates(a: TaskState, b: TaskState): number {
  return (TASK_STATE_RANK.get(a) ?? 0) - (TASK_STATE_RANK.get(b) ?? 0)
}

/** Whether a task in this observed state will never run again. */
export function isTerminal(state: TaskState): boolean {
  return compareTaskStates(state, 'running') > 0
}

/** What the task's node observed. */
export interface TaskStatus {
  readonly state: TaskState
  /** RFC 3339, wall clock of the observer; for display only. */
  readonly timestamp: string
  /** What happened, for people: `started`, `preparing`. */
  readonly message: string
  /** Why it failed or does not proceed: `no suitable node (…)`, `task: non-zero exit (1)`. */
  readonly err?: string
  readonly container?: { readonly id: string; readonly pid: number; readonly exitCode?: number }
  /**
   * What its health check says: `starting` until one passed, which makes it RUNNING; `unhealthy`
   * until it has ended. Absent: it has no check.
   */
  readonly health?: 'starting' | 'healthy' | 'unhealthy'
  /**
   * Where the task's ports answer on its node. Absent: at `Task.address` under the target port.
   * The process executor has no address of its own and reports a loopback port for each.
   */
  readonly ports?: readonly { readonly targetPort: number; readonly hostPort: number }[]
  /** What became of `Task.reload`; absent: nothing yet. */
  readonly reload?: {
    readonly specVersion: number
    /** Why the container has the former configs still; absent: it has the new ones. */
    readonly err?: string
  }
}

/** Other configs for a task that runs. */
export interface TaskReload {
  /** The spec that has them. */
  readonly specVersion: number
  /** What the task's process gets then, as `HUP`. */
  readonly signal: string
}

/**
 * One attempt to run a service's container in one slot on one node. Never restarted, never moved.
 */
export interface Task extends StoredObject {
  readonly serviceId: string
  /** 1…replicas. */
  readonly slot: number
  /** Empty until the scheduler chose. */
  readonly nodeId: string
  /** A copy of the service's template as it was. */
  readonly spec: TaskSpec
  readonly specVersion: number
  readonly serviceName: string
  readonly desiredState: TaskState
  readonly status: TaskStatus
  /** Container address (IPv4, no prefix) inside the node's subnet; allocated with the node. */
  readonly address?: string
  /** Networks that it is on, from its service's endpoint when it was made; absent: none. */
  readonly networks?: readonly NetworkAttachment[]
  readonly ports: readonly AllocatedPort[]
  /** The task that this one replaces, and which attempt this is; see `restartedTaskId`. */
  readonly predecessor?: string
  readonly attempt: number
  /** Earlier attempts that their nodes interrupted; absent if none. Needs `interruptions`. */
  readonly interruptions?: number
  /**
   * When the last tasks of the slot ended that were restarted (RFC 3339), oldest first; as many as
   * the policy allows. Absent: attempts count without a window.
   */
  readonly restarts?: readonly string[]
  /** The swarm's default when it was made, if its service names none. Needs `defaultLogDriver`. */
  readonly logDriver?: NonNullable<TaskSpec['LogDriver']>
  /** Which of its node's generic resources it holds; absent: none. */
  readonly genericResources?: readonly GenericResource[]
  /**
   * The key of its sealed environment, for its node alone (`identity/node-encryption.ts`), in
   * base64.
   */
  readonly environmentKey?: string
  /** The same of its sealed account. */
  readonly accountKey?: string
  /** The same of its volumes' options. */
  readonly optionsKey?: string
  /** The same of the secrets that its spec names, by their ids. */
  readonly secretKeys?: Readonly<Record<string, string>>
  /** Since when its spec has other configs than those that it was made with; absent: never. */
  readonly reload?: TaskReload
  /** Of a job: the iteration that it belongs to. Needs `jobs`. */
  readonly jobIteration?: number
  /** Nanoseconds to wait before `ready` may become `running`; set by the restart policy. */
  readonly restartDelay?: number
}

/** The ids of the secrets that a task names and has no key of yet. */
export function missingSecrets({
  spec,
  secretKeys = {},
}: Pick<Task, 'spec' | 'secretKeys'>): readonly string[] {
  const { Secrets } = spec.ContainerSpec
  // Go's clients write null where they mean nothing.
  return (Secrets ?? []).map(({ SecretID }) => SecretID).filter((id) => !(id in secretKeys))
}

/**
 * Whether its addresses, ports and reservations are taken: its node may restart an ended task that
 * is still wanted.
 */
export function holdsPlace({ status, desiredState }: Task): boolean {
  return !isTerminal(status.state) || !isTerminal(desiredState)
}

/** Key of the tasks' `slot` index. */
export function slotKey(task: Pick<Task, 'serviceId' | 'slot'>): string {
  return `${task.serviceId}/${task.slot}`
}

/** The least shape of a {@link TaskStatus}. */
export const taskStatus = fields({
  state: oneOf(TASK_STATES.filter((state) => state !== 'remove')),
  timestamp: text,
  message: text,
  err: maybe(text),
})

export const tasks: TableDefinition<Task, 'serviceId' | 'nodeId' | 'slot'> = {
  indexes: {
    serviceId: (task) => task.serviceId,
    nodeId: (task) => task.nodeId,
    slot: slotKey,
  },
  shape: fields({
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
  }),
  complete: forwardOnly,
}

/** Observed and desired states never go back. @throws FAILED_PRECONDITION */
function forwardOnly(task: Task, before: Task | undefined): Task {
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
