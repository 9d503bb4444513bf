import type { RaftError } from '../base/errors.ts'
import type { EntryId } from '../core/log/entry.ts'
import type { Observation } from './observability/observations.ts'

/** Callbacks from the driver to the `Raft` that owns it. */
export interface DriverHooks {
  readonly onLeadership: () => void
  readonly onConfiguration: () => void
  readonly onApplied: () => void
  /** Called after the core's output has been processed, which follows every input. */
  readonly onCycle: () => void
  readonly onObservation: (observation: Observation) => void
  /** Handles a command forwarded by another member. Resolves once it is applied locally. */
  readonly onCommand: (command: Uint8Array) => Promise<EntryId>
  readonly onFatal: (error: RaftError) => void
}
