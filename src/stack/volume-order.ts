/** Orders the services of one stage so that a shared volume is created where it has to be. */
import { VOLUMES_LABEL } from '../store/specs/service-labels.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'

/** Of the services that share a volume, constrained ones come first, then labelled ones. */
export function ownersFirst<T extends { readonly spec: ServiceSpec }>(steps: readonly T[]): T[] {
  const rank = ({ spec }: T): number => {
    const isShared = steps.some((other) => {
      return other.spec !== spec && namesOf(other.spec).some((name) => namesOf(spec).includes(name))
    })
    if (!isShared) return 2
    if ((spec.TaskTemplate.Placement?.Constraints ?? []).length > 0) return 0
    return spec.Labels?.[VOLUMES_LABEL] === undefined ? 2 : 1
  }
  const ranks = new Map(steps.map((step) => [step, rank(step)]))
  return steps.toSorted((a, b) => (ranks.get(a) ?? 0) - (ranks.get(b) ?? 0))
}

function namesOf({ TaskTemplate }: ServiceSpec): string[] {
  const mounts = TaskTemplate.ContainerSpec.Mounts ?? []
  return mounts.flatMap(({ Type, Source }) => (Type === 'volume' && Source ? Source : []))
}
