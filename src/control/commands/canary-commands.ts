/** How commands begin, continue and end a canary phase (`services/canary-phase.ts`). */
import { isDeepStrictEqual } from 'node:util'
import { preconditionError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { features } from '../../store/features.ts'
import {
  CANARY_LABEL,
  CANARY_VALUES,
  CANARY_WAIT_LABEL,
  canaryConstraint,
} from '../../store/specs/canary-labels.ts'
import { partitionContract } from '../../store/specs/partition-contract.ts'
import { PUBLISH_LABEL } from '../../store/specs/published-addresses.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { isCanaryNode, unpromotedSpec, isOnCanaryNode } from '../model/canaries.ts'
import { updateAction } from '../model/entry-size.ts'
import { promoted, isFailedCanary } from '../services/canary-phase.ts'
import { isJob } from '../model/service-mode.ts'
import { intendedLabelKey, isKnownKey, parseConstraint } from '../model/constraints.ts'
import { shouldRun } from '../model/task-state.ts'
import { hostnameOf } from '../volumes/move-text.ts'
import { hasSameTasks, rollbackTargetFields } from './rollback-target.ts'

type UpdateFields = Pick<Service, 'amendsUpdate' | 'updateStatus' | 'updatedFrom' | 'canary'>

/**
 * Returns the fields that go with a change to `next`. Throughout a phase, the previous spec stays
 * the last promoted one.
 * @throws FAILED_PRECONDITION
 */
export function updateFields(store: StoreView, service: Service, next: ServiceSpec): UpdateFields {
  const { spec, previousSpec = spec, canary, updateStatus } = service
  const fields = {
    ...canaryAmendment(store, service, next),
    ...rollbackTargetFields(store, service, next),
  }
  if (!wantsCanaries(store, next) || service.awaitedVolumes !== undefined) return fields
  assertSameSharedSettings(spec, next)
  if (hasSameTasks(spec, next)) {
    if (canary === undefined) return fields
    const isSameGroup = canaryConstraint(next.Labels) === canaryConstraint(spec.Labels)
    const state = isSameGroup ? canary.state : 'updating'
    return { ...fields, ...withoutUndefined({ updateStatus }), canary: { ...canary, state } }
  }
  // A promoted spec replaces the rollback target even if it is still being deployed.
  const kept = canary !== undefined || updateStatus?.state === 'paused' ? fields : {}
  if (kept.amendsUpdate !== undefined && hasSameTasks(previousSpec, next)) return kept
  return { ...kept, canary: { state: 'updating', sinceIndex: canary?.sinceIndex ?? store.index } }
}

/**
 * Keeps an unpromoted spec from being the rollback target. After a rollback, only the status marks
 * the previous spec as unpromoted, so an update that clears the status must discard that spec too.
 */
function canaryAmendment(store: StoreView, service: Service, next: ServiceSpec): UpdateFields {
  if (service.canary !== undefined) return { amendsUpdate: true }
  const discards = wouldSkipCanaries(store, service) && hasSameTasks(service.spec, next)
  return discards ? { amendsUpdate: 'rollback' } : {}
}

/** Whether a rollback would undo another one, and so update every task without canaries. */
function wouldSkipCanaries(store: StoreView, service: Service): boolean {
  const undone = service.canary === undefined ? unpromotedSpec(service) : undefined
  return undone !== undefined && wantsCanaries(store, undone) && !hasSameTasks(undone, service.spec)
}

/** Refuses such a rollback. @throws FAILED_PRECONDITION */
export function assertKeepsCanaries(store: StoreView, service: Service): void {
  if (!wouldSkipCanaries(store, service)) return
  throw preconditionError(
    `service "${service.spec.Name}" has already been rolled back, and another rollback would ` +
      'restore the newer version on all nodes without canaries; to retry it, update the service',
  )
}

/** Older releases stored the label without checking it. */
function wantsCanaries(store: StoreView, spec: ServiceSpec): boolean {
  const hasLabel = canaryConstraint(spec.Labels) !== undefined
  return hasLabel && features(store).canaries && canaryProblem(spec) === undefined
}

/** Refuses a change that the old tasks could not be spared, or not be restored from. */
function assertSameSharedSettings(current: ServiceSpec, next: ServiceSpec): void {
  const [before, after] = [sharedSettings(current), sharedSettings(next)]
  const changed = after.keys().find((name) => !isDeepStrictEqual(before.get(name), after.get(name)))
  if (changed === undefined) return
  throw preconditionError(
    `service "${next.Name}": a change of its ${changed} affects all of its tasks at once, so it ` +
      `cannot begin with canaries; make that change in an update without the label ${CANARY_LABEL}`,
  )
}

function sharedSettings(spec: ServiceSpec): ReadonlyMap<string, unknown> {
  const ports = (spec.EndpointSpec?.Ports ?? []).map((port) => {
    const { TargetPort, PublishedPort = 0, Protocol = 'tcp', PublishMode = 'ingress' } = port
    return [TargetPort, PublishedPort, Protocol, PublishMode].join()
  })
  const networks = (spec.TaskTemplate.Networks ?? spec.Networks ?? []).map(({ Target, Aliases }) =>
    [Target, ...(Aliases ?? [])].join(),
  )
  return new Map<string, unknown>([
    ['ports', [ports.toSorted(), spec.Labels?.[PUBLISH_LABEL]]],
    ['networks', networks.toSorted()],
    ['partition contract', partitionContract(spec.Labels)],
  ])
}

/** Returns why the spec cannot have its constraint. The one that `current` has is accepted. */
export function canaryProblem(spec: ServiceSpec, current?: ServiceSpec): string | undefined {
  const text = canaryConstraint(spec.Labels)
  if (text === undefined || text === canaryConstraint(current?.Labels)) return undefined
  if (isJob(spec)) {
    return (
      `label ${CANARY_LABEL} cannot be used on a job, because updating a job runs it again ` +
      'everywhere; to run it after the canaries of a service, make it depend on that service'
    )
  }
  const constraint = parseConstraint(text)
  if (typeof constraint === 'string')
    return `label ${CANARY_LABEL} "${text}" is not ${CANARY_VALUES}`
  if (isKnownKey(constraint.key)) return undefined
  return (
    `label ${CANARY_LABEL} "${text}" can never match, because nodes have no property ` +
    `"${constraint.key}"; for a node's label, write ${intendedLabelKey(constraint.key)}`
  )
}

/** `current` is the stored service, if `spec` updates one. */
export function canaryWarnings(store: StoreView, spec: ServiceSpec, current?: Service): string[] {
  const constraint = canaryConstraint(spec.Labels)
  if (constraint === undefined) {
    const released = `without the label ${CANARY_LABEL}, the update continues on all nodes`
    if (current?.canary !== undefined) return [released]
    const isIdle = spec.Labels?.[CANARY_WAIT_LABEL] !== undefined
    return isIdle ? [`label ${CANARY_WAIT_LABEL} has no effect without ${CANARY_LABEL}`] : []
  }
  if (store.list('nodes').some((node) => isCanaryNode({ spec }, node))) return []
  return [`no node meets ${CANARY_LABEL}=${constraint}, so updates will wait for one that does`]
}

interface Promotion {
  /** Promotes whatever the state of the canaries. */
  readonly force: boolean
  readonly isReachable: (nodeId: string) => boolean
  /** Wall-clock time in RFC 3339 format, for display only. */
  readonly at: string
}

/**
 * Ends the canary phase, so that the other tasks are updated.
 * @throws FAILED_PRECONDITION
 */
export function promoteService(store: StoreView, service: Service, request: Promotion): Action[] {
  const { Name: name } = service.spec
  const refuse = (reason: string): Error =>
    preconditionError(`service "${name}" cannot be promoted: ${reason}`)
  if (service.canary === undefined) {
    const status = service.updateStatus === undefined ? '' : ` (${service.updateStatus.message})`
    throw refuse(`it has no update that is waiting for promotion${status}`)
  }
  const obstacle = request.force ? undefined : promotionObstacle(store, service, request)
  if (obstacle !== undefined) throw refuse(`${obstacle}; to promote it anyway, use --force`)
  return [updateAction('services', promoted(service, request.at))]
}

/** The stored state lags behind a crash by one pass, and behind a lost link by a grace period. */
function promotionObstacle(
  store: StoreView,
  service: Service,
  { isReachable }: Promotion,
): string | undefined {
  const { canary, updateStatus } = service
  if (canary?.state === 'updating') return 'its canaries are not all running yet'
  if (canary?.state !== 'waiting') return updateStatus?.message ?? 'its canaries are not running'
  const tasks = shownTasks(store.find('tasks', 'serviceId', service.id))
  const failed = tasks.find((task) => isFailedCanary(store, service, task))
  if (failed !== undefined) return `canary task ${failed.id} has failed`
  const silent = tasks
    .filter((task) => shouldRun(task) && isOnCanaryNode(store, service, task))
    .find(({ nodeId }) => !isReachable(nodeId))
  return silent && `canary node ${hostnameOf(store, silent.nodeId)} is unreachable`
}
