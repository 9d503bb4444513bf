/** The interface through which any node records policy violations in the audit log. */
import type { Origin } from '../store/audit/audit-event.ts'
import type { Violation, Workload } from './workload.ts'

export interface Refusal {
  readonly workload: Workload
  /** If none of them is enforced, the event says that the workload was allowed with a warning. */
  readonly violations: readonly Violation[]
  /** Omitted if the node refuses a task, which no user requested directly. */
  readonly requester?: Pick<Origin, 'user' | 'command'> | undefined
}

export interface Refusals {
  /** Returns immediately and never throws. It does nothing if there are no violations. */
  record(refusal: Refusal): void
}
