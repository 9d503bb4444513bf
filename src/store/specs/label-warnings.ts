import { findClosestLabel, lookalikeWarnings } from '../../base/suggestions.ts'
import { RELABEL_LABEL, relabelWarnings } from './relabel-options.ts'
import { SERVICE_LABELS } from './service-labels.ts'
import type { ServiceSpec } from './spec.ts'

/** Warnings about `skein.*` labels that are unknown, or are set on the containers by mistake. */
export function labelWarnings(spec: ServiceSpec): readonly string[] {
  const serviceLabels = spec.Labels ?? {}
  const unknown = Object.keys(serviceLabels).filter((label) => {
    return label.startsWith('skein.') && !SERVICE_LABELS.has(label)
  })
  const containerLabels = Object.keys(spec.TaskTemplate.ContainerSpec.Labels ?? {})
  const misplaced = containerLabels.filter((label) => {
    return SERVICE_LABELS.has(label) && serviceLabels[label] === undefined
  })
  return [
    ...unknown.map((label) =>
      label === RELABEL_LABEL
        ? `label ${label} has no effect on the service; set it with --container-label`
        : unknownWarning(label),
    ),
    ...Object.keys(serviceLabels)
      .filter((label) => !label.startsWith('skein.'))
      .flatMap((label) => lookalikeWarnings('label', label, [...SERVICE_LABELS.keys()])),
    ...relabelWarnings(spec.TaskTemplate.ContainerSpec),
    ...misplaced.map(
      (label) =>
        `container label ${label} has no effect; set it on the service (--label, or deploy.labels in a stack file)`,
    ),
    ...containerLabels.flatMap((label) => misspellingWarning(label) ?? []),
  ]
}

function unknownWarning(label: string): string {
  const meant = findClosestLabel(label, SERVICE_LABELS.keys())
  const hint = meant === undefined ? '' : ` (did you mean ${meant}?)`
  const supported = [...SERVICE_LABELS.keys()].join(', ')
  return `label ${label} is unknown and has no effect${hint}; supported labels: ${supported}`
}

function misspellingWarning(label: string): string | undefined {
  if (!label.startsWith('skein.') || SERVICE_LABELS.has(label)) return undefined
  const meant = findClosestLabel(label, SERVICE_LABELS.keys())
  if (meant === undefined) return undefined
  return `container label ${label} has no effect; did you mean the service label ${meant}?`
}
