/** Generic resources (`generic-resources.ts`) in stored objects and in service specs. */
import type { GenericResource } from './generic-resources.ts'
import { features } from '../features.ts'
import { fields, listOf, maybe, natural, text } from '../transactions/shape.ts'
import type { TaskSpec } from './spec.ts'
import type { Cluster } from '../tables/cluster.ts'

/** The minimum shape of a list of generic resources. */
export const genericResources = maybe(
  listOf(fields({ kind: text, count: natural, names: maybe(listOf(text)) })),
)

/**
 * Returns the resources to reserve for a task. Specs that predate the `genericResources` feature
 * reserve none.
 */
export function reservedResources(
  { spec, specVersion }: { readonly spec: TaskSpec; readonly specVersion: number },
  store: { cluster(): Cluster | undefined },
): readonly GenericResource[] {
  if (!features(store).genericResources) return []
  if (specVersion < (store.cluster()?.raisedVersion ?? 0)) return []
  const counts = new Map<string, number>()
  for (const { DiscreteResourceSpec: discrete } of spec.Resources?.Reservations?.GenericResources ??
    []) {
    const { Kind: kind = '', Value: count = 0 } = discrete ?? {}
    if (count > 0) counts.set(kind, (counts.get(kind) ?? 0) + count)
  }
  return [...counts].map(([kind, count]) => ({ kind, count }))
}
