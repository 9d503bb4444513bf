/** The number of managers that the swarm maintains, and the nodes that it may promote for that. */
import { NS_PER_MS } from '../../base/numbers.ts'
import { features } from '../features.ts'
import type { Node } from '../tables/nodes.ts'
import type { StoreView } from '../view.ts'
import { CANDIDATE, MANAGER_LABEL } from './node-labels.ts'

/** An even number survives no more failures than the odd number below it. */
export const MANAGER_COUNTS: readonly number[] = [3, 5, 7]

const DEFAULT_TIMEOUT_MS = 3_600_000

export interface ManagerTarget {
  readonly count: number
  /** The downtime after which a manager is replaced. */
  readonly timeoutMs: number
}

/** Older releases store the settings unchecked, so they are checked again here. */
export function managerTarget(store: StoreView): ManagerTarget | undefined {
  const { Managers: count = 0, ManagerTimeout: timeoutNs = 0 } = store.cluster()?.spec ?? {}
  if (!MANAGER_COUNTS.includes(count) || !features(store).managerRepair) return undefined
  return { count, timeoutMs: timeoutNs > 0 ? timeoutNs / NS_PER_MS : DEFAULT_TIMEOUT_MS }
}

/** Engine labels do not count, because a node sets those itself. */
export function isAvailableCandidate({ spec, status, description, certificate }: Node): boolean {
  if (spec.Labels?.[MANAGER_LABEL] !== CANDIDATE) return false
  const hasSpace = description.isLowOnDisk !== true && description.isDiskFull !== true
  return spec.Role === 'worker' && certificate === undefined && status.state === 'ready' && hasSpace
}

/** Returns how many promotions lead to the next odd number of managers. */
export function growthStep(managerCount: number): number {
  return 1 + (managerCount % 2)
}
