/** What the driver tells the `Raft` above it. */
import type { RaftError } from '../base/errors.ts'
import type { EntryId } from '../core/log/entry.ts'
import type { Observation } from './observability/observations.ts'

/** What the driver tells the `Raft` above it. */
export interface DriverHooks {
  readonly onLeadership: () => void
  readonly onConfiguration: () => void
  readonly onApplied: () => void
  readonly onTick: () => void
  readonly onObservation: (observation: Observation) => void
  /** Another member forwards a command; resolves when it is applied here. */
  readonly onCommand: (command: Uint8Array) => Promise<EntryId>
  readonly onFatal: (error: RaftError) => void
}
