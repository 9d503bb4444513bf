/**
 * Orders a plan so that a deployment that stops at a gate (`step-waits.ts`) leaves the old
 * services working: they keep their ports, and nothing that they may still use has been pruned.
 */
import type { ServiceJson } from '../api/services/service-json.ts'
import { deviceOptions } from '../store/specs/device-options.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import type { ServiceStep, Step } from './steps.ts'
import { conflictsWith, portName, portsOf } from './port-conflicts.ts'

export function isGated(step: Step): boolean {
  return (
    step.type === 'service' &&
    step.dependencies.some(({ condition }) => condition !== 'service_started')
  )
}

/** Moves the services that take another's port behind the gates, unless others depend on them. */
export function portTakersLast(
  steps: readonly ServiceStep[],
  existing: readonly ServiceJson[],
): readonly ServiceStep[] {
  if (!steps.some(isGated)) return steps
  const needed = new Set(steps.flatMap(({ dependencies }) => dependencies.map(({ name }) => name)))
  const deferred = steps.filter(({ name, spec, current }) => {
    const held = existing.flatMap((other) => (other === current ? [] : portsOf(other.Spec)))
    return !needed.has(name) && portsOf(spec).some(conflictsWith(held))
  })
  return [...steps.filter((step) => !deferred.includes(step)), ...deferred]
}

/**
 * Returns the position at which to prune a service. That is at the last gate, or else at the start.
 * A service that takes over from it, such as a renamed database, must never run alongside it.
 */
export function removalIndex(steps: readonly Step[], pruned: ServiceJson): number {
  const lastGate = steps.findLastIndex(isGated)
  if (lastGate === -1) return steps.findLastIndex(({ type }) => type === 'prune') + 1
  const held = exclusiveResources(pruned.Spec)
  return steps.findIndex((step, index) => {
    if (step.type !== 'service') return false
    const before = new Set(step.current && exclusiveResources(step.current.Spec))
    const gained = exclusiveResources(step.spec).difference(before)
    return index === lastGate || !gained.isDisjointFrom(held)
  })
}

/** The published ports, writable mounts and devices of a service. */
function exclusiveResources(spec: ServiceSpec): ReadonlySet<string> {
  const { Mounts: mounts = [] } = spec.TaskTemplate.ContainerSpec
  const { devices = [] } = deviceOptions(spec.Labels ?? {})
  return new Set([
    ...portsOf(spec).flatMap((port) => (port.PublishedPort ? portName(port) : [])),
    ...mounts.flatMap(({ Source, ReadOnly }) => (Source && ReadOnly !== true ? Source : [])),
    ...devices.map(({ source }) => source),
  ])
}
