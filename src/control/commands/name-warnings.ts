/** Warns about the names in a service's spec that differ only in case or spacing from others. */
import { lookalikeWarnings } from '../../base/suggestions.ts'
import { STACK_LABEL, type ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { placementTerms, propertyReader } from '../model/constraints.ts'

/** Names that a stored service already has get no warning, unless they refer to nodes. */
export function nameWarnings(store: StoreView, spec: ServiceSpec): string[] {
  const specs = store.list('services').map((service) => service.spec)
  const compare = (kind: string, namesOf: (spec: ServiceSpec) => readonly string[]): string[] => {
    const names = namesOf(spec)
    const known = names.length === 0 ? [] : specs.flatMap(namesOf)
    return names.flatMap((name) => lookalikeWarnings(kind, name, known))
  }
  return [
    ...compare('stack', ({ Labels }) => [Labels?.[STACK_LABEL] ?? []].flat()),
    ...compare('service', ({ Name }) => [Name]),
    ...compare('volume', volumeNames),
    ...placementWarnings(store, spec),
  ]
}

function volumeNames({ TaskTemplate }: ServiceSpec): string[] {
  const mounts = TaskTemplate.ContainerSpec.Mounts ?? []
  return mounts.flatMap(({ Type, Source }) => (Type === 'volume' && Source ? Source : []))
}

function placementWarnings(store: StoreView, spec: ServiceSpec): string[] {
  const terms = placementTerms(spec)
  const nodes = terms.length === 0 ? [] : store.list('nodes')
  const labels = nodes.flatMap((node) => Object.keys(node.spec.Labels ?? {}))
  const warnings = terms.flatMap(({ label, key, value }) => {
    const values = nodes.flatMap((node) => propertyReader(key)(node) ?? [])
    // A constraint ignores the case of a value, but not of a label's name.
    const isMet = value === undefined || values.some((v) => v.toLowerCase() === value.toLowerCase())
    return [
      ...(label === undefined ? [] : lookalikeWarnings('node label', label, labels)),
      ...(isMet ? [] : lookalikeWarnings(`${key} value`, value, values)),
    ]
  })
  return [...new Set(warnings)]
}
