/** Tells whether a service meets a condition of `depends_on` at the moment. */
import type { SwarmApi } from '../../client/swarm-api.ts'
import type { Dependency } from '../../compose/start-order.ts'
import type { ServiceProgress } from './progress-state.ts'

export function meetsCondition(
  _api: SwarmApi,
  { state }: ServiceProgress,
  condition: Dependency['condition'],
): Promise<boolean> {
  return Promise.resolve(state.Conditions[condition])
}
