/** The list of data migrations. The leader runs their steps from `keys/resealing.ts`. */
import type { ResealingStep } from '../keys/resealing-step.ts'
import { clearTextStep, type MigrationComponents } from './seal-clear-text.ts'
import { suspendingRollout } from './suspension.ts'

/** Returns the next step of any migration. There is none while a rollout suspends them. */
export function migrationStep(
  components: MigrationComponents,
  oversizedServices: ReadonlySet<string>,
): ResealingStep | undefined {
  const { store } = components
  const cluster = store.cluster()
  if (cluster === undefined || suspendingRollout(store) !== undefined) return undefined
  if (cluster.clearUntil !== undefined) return undefined
  return clearTextStep(components, cluster, oversizedServices)
}
