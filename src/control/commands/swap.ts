/** Validates a service's swap settings against the swarm's format. */
import { SwarmError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'

/** @throws FAILED_PRECONDITION if older nodes would ignore the settings */
export function assertSwapSupported(store: StoreView, spec: ServiceSpec): void {
  const { SwapBytes: swap, MemorySwappiness: swappiness } = spec.TaskTemplate.Resources ?? {}
  if ((swap ?? swappiness) === undefined || features(store).swapLimits) return
  const reason = 'swap settings are not supported by every node yet; see `skein swarm upgrade`'
  throw new SwarmError('FAILED_PRECONDITION', `service "${spec.Name}": ${reason}`)
}
