/** The list of data migrations. The leader runs their steps from `keys/resealing.ts`. */
import type { StoreView } from '../../store/view.ts'
import type { ResealingStep } from '../keys/resealing-step.ts'
import type { SealedSpecs } from '../keys/sealed-specs.ts'
import { clearTextStep } from './seal-clear-text.ts'
import { suspendingRollout } from './suspension.ts'

interface Components {
  readonly store: StoreView
  readonly sealedSpecs: SealedSpecs
}

/** Returns the next step of any migration. There is none while a rollout suspends them. */
export function migrationStep(
  components: Components,
  oversizedServices: ReadonlySet<string>,
): ResealingStep | undefined {
  const { store } = components
  const cluster = store.cluster()
  if (cluster === undefined || suspendingRollout(store) !== undefined) return undefined
  if (cluster.clearUntil !== undefined) return undefined
  return clearTextStep(components, cluster, oversizedServices)
}
