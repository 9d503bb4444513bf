import type { Action } from '../../store/transactions/transaction.ts'
import type { RolloutJson, RolloutPlanJson, RolloutRequestJson } from './api-types.ts'
import type { ExecutableUploads } from './upload-interfaces.ts'

/** Proposes changes on behalf of the requester. */
export interface RolloutWriter {
  readonly change: (derive: () => readonly Action[]) => Promise<void>
}

/** The API's interface to the rollout of a release. Implemented by `release/rollout/`. */
export interface Rollouts {
  /** Resolves to undefined if the swarm has never had a rollout. */
  progress(signal: AbortSignal): Promise<RolloutJson | undefined>
  /** Changes nothing. @throws whatever `start` would refuse the request with */
  plan(request: RolloutRequestJson, signal: AbortSignal): Promise<RolloutPlanJson>
  /** @throws FAILED_PRECONDITION, INVALID_ARGUMENT, NOT_FOUND */
  start(request: RolloutRequestJson, writer: RolloutWriter, signal: AbortSignal): Promise<void>
  /** @throws NOT_FOUND */
  cancel(writer: RolloutWriter): Promise<void>
}

export interface ReleaseComponents {
  readonly rollouts?: () => Promise<Rollouts>
  readonly executableUploads?: () => Promise<ExecutableUploads>
}
