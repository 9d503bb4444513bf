/** The `SkeinState` field of a service (`control/state/readiness.ts`). */
import type { FailureKind, Readiness } from '../../control/state/readiness.ts'

export interface StateJson {
  readonly Phase: Readiness['phase']
  readonly Desired: number
  readonly Running: number
  readonly Done: number
  /** One task for each slot that has the current spec. */
  readonly TaskIDs: readonly string[]
  readonly Failure: { readonly Kind: FailureKind; readonly TaskID: string | undefined } | undefined
  readonly Conditions: {
    readonly service_started: boolean
    readonly service_healthy: boolean
    readonly service_completed_successfully: boolean
  }
}

export function stateJson(state: Readiness): StateJson {
  const { failure } = state
  return {
    Phase: state.phase,
    Desired: state.desired,
    Running: state.running,
    Done: state.done,
    TaskIDs: state.slots.map(({ taskId }) => taskId),
    Failure: failure && { Kind: failure.kind, TaskID: failure.taskId },
    Conditions: {
      service_started: state.isStarted,
      service_healthy: state.isHealthy,
      service_completed_successfully: state.isCompleted,
    },
  }
}
