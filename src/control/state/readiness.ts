/**
 * Defines when a service is ready, for deployments, commands that wait, scheduled jobs and sites.
 * It reads no store, so that a client can apply the same rules to the responses of an older daemon.
 */
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { isGlobal, isJob } from '../model/service-mode.ts'

/**
 * A service is in the first of these phases that applies. It is `held` if it was restored from a
 * backup and waits for its volumes, and `scheduled` if it is a job that runs only on its schedule
 * or on request. A failure is not a phase, because a service converges again after a rollback.
 */
type Phase =
  | 'held'
  | 'scheduled'
  | 'canary'
  | 'updating'
  | 'rolling-back'
  | 'converging'
  | 'converged'

export type FailureKind = 'update-paused' | 'rollback-paused' | 'task-failed' | 'rolled-back'

/** The task that represents a slot. One that has succeeded or failed will not be replaced. */
export interface SlotOutcome {
  readonly taskId: string
  readonly state: 'starting' | 'running' | 'succeeded' | 'failed'
}

/** Only the tasks of the current spec count, or in a job those of the current run. */
export interface ReadinessFacts {
  readonly spec: ServiceSpec
  /** Set if the service is in one of the phases that do not follow from its tasks. */
  readonly phase: Extract<Phase, 'held' | 'scheduled' | 'canary'> | undefined
  readonly update: { readonly state: string; readonly taskId?: string } | undefined
  readonly slots: readonly SlotOutcome[]
  readonly desired: number
  /** The number of slots whose last result is an exit with status 0. */
  readonly completed: number
}

export interface Readiness {
  readonly phase: Phase
  readonly failure: { readonly kind: FailureKind; readonly taskId: string | undefined } | undefined
  readonly slots: readonly SlotOutcome[]
  readonly desired: number
  readonly running: number
  /** The number of slots that run or have succeeded. In a job, only a completion counts. */
  readonly done: number
  /** The condition `service_started` of `depends_on`. */
  readonly isStarted: boolean
  /** The condition `service_healthy`. */
  readonly isHealthy: boolean
  /** The condition `service_completed_successfully`. */
  readonly isCompleted: boolean
}

export function judgeReadiness(facts: ReadinessFacts): Readiness {
  const { spec, slots, desired, completed } = facts
  const count = (wanted: SlotOutcome['state']): number =>
    slots.filter(({ state }) => state === wanted).length
  const running = count('running')
  const done = isJob(spec) ? completed : running + count('succeeded')
  // A job has no rolling updates, so the status that a rollback gives it never changes.
  const update = isJob(spec) ? undefined : facts.update
  const isReached = isJob(spec) ? done >= desired : done === desired
  const phase =
    facts.phase ?? UPDATE_PHASES.get(update?.state) ?? (isReached ? 'converged' : 'converging')
  // An update that is still in progress may yet be paused or rolled back.
  const isHealthy = isJob(spec) ? isReached || running > 0 : phase === 'converged'
  // Zero replicas are the user's choice, whereas a global service merely has no node.
  const isEmpty = desired === 0
  return {
    phase,
    failure: failureOf({ ...facts, update }, phase),
    slots,
    desired,
    running,
    done,
    isStarted: phase === 'scheduled' || done >= desired || running + completed > 0,
    isHealthy: isEmpty ? !isGlobal(spec) : isHealthy,
    isCompleted: isEmpty ? !isGlobal(spec) : completed >= desired,
  }
}

const UPDATE_PHASES = new Map<string | undefined, Phase>([
  ['updating', 'updating'],
  ['rollback_started', 'rolling-back'],
])

/** Every update clears the service's update status, so a status is never left over from before. */
function failureOf({ update, slots }: ReadinessFacts, phase: Phase): Readiness['failure'] {
  const { state, taskId } = update ?? {}
  if (state === 'paused') return { kind: 'update-paused', taskId }
  if (state === 'rollback_paused') return { kind: 'rollback-paused', taskId }
  // While an update is in progress, its failure action decides what a failed task leads to.
  const isUpdating = phase === 'canary' || UPDATE_PHASES.has(state)
  const failed = isUpdating ? undefined : slots.find((slot) => slot.state === 'failed')
  if (failed !== undefined) return { kind: 'task-failed', taskId: failed.taskId }
  const isUndone = state === 'rollback_started' || state === 'rollback_completed'
  return isUndone ? { kind: 'rolled-back', taskId } : undefined
}
