/**
 * Generic resources (`store/specs/generic-resources.ts`) as the store has them, and as services do.
 */
import type { GenericResource } from './generic-resources.ts'
import { features } from '../features.ts'
import { fields, listOf, maybe, natural, text } from '../transactions/shape.ts'
import type { TaskSpec } from './spec.ts'
import type { Cluster } from '../tables/cluster.ts'

/** The least shape of a list of them. */
export const genericResources = maybe(
  listOf(fields({ kind: text, count: natural, names: maybe(listOf(text)) })),
)

/** What a task made from a spec of this version is to get; older releases reserved none. */
export function reservedResources(
  { spec, specVersion }: { readonly spec: TaskSpec; readonly specVersion: number },
  store: { cluster(): Cluster | undefined },
): readonly GenericResource[] {
  if (!features(store).genericResources) return []
  if (specVersion < (store.cluster()?.raisedVersion ?? 0)) return []
  const counts = new Map<string, number>()
  for (const { DiscreteResourceSpec: one } of spec.Resources?.Reservations?.GenericResources ??
    []) {
    const { Kind: kind = '', Value: count = 0 } = one ?? {}
    if (count > 0) counts.set(kind, (counts.get(kind) ?? 0) + count)
  }
  return [...counts].map(([kind, count]) => ({ kind, count }))
}
