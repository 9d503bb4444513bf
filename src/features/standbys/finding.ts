/** What the checks of one slot's standby are given, and what they return. */
import type { TracedProblem } from '../../api/problems/traced-problems.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'

export interface SlotContext {
  readonly store: StoreView
  readonly service: Service
  readonly slot: number
  readonly nowMs: number
  readonly isManager: boolean
}

export type Finding = Pick<TracedProblem, 'Kind' | 'Reason' | 'Advice' | 'dependsOn' | 'Starting'>
