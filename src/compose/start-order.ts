/** Orders services for deployment so that each one follows its dependencies. */
import { PathError } from './errors.ts'
import type { Service } from './service-schema.ts'
import { ownValue } from '../base/reserved-key.ts'

/** An entry of `depends_on`. */
export interface Dependency {
  readonly name: string
  readonly condition: 'service_started' | 'service_healthy' | 'service_completed_successfully'
}

/** Returns a service's dependencies, leaving out optional ones that are not in the stack. */
export function dependenciesOf(
  services: Readonly<Record<string, Service>>,
  name: string,
): Dependency[] {
  return Object.entries(services[name]?.depends_on ?? {}).flatMap(
    ([other, { condition = 'service_started', required = true }]) => {
      if (ownValue(services, other) !== undefined) return [{ name: other, condition }]
      if (!required) return []
      throw new PathError(
        ['services', name, 'depends_on', other],
        `there is no service "${other}" in this stack`,
      )
    },
  )
}

/**
 * Groups the services into stages. The services of one stage can be deployed concurrently.
 * @throws PathError if there is a dependency cycle
 */
export function startOrder(services: Readonly<Record<string, Service>>): string[][] {
  const groups: string[][] = []
  const ordered = new Set<string>()
  let remaining = Object.keys(services).toSorted()
  while (remaining.length > 0) {
    const isReady = (name: string): boolean =>
      dependenciesOf(services, name).every((dependency) => ordered.has(dependency.name))
    const group = remaining.filter(isReady)
    if (group.length === 0) throw cycleError(services, remaining)
    groups.push(group)
    for (const name of group) ordered.add(name)
    remaining = remaining.filter((name) => !ordered.has(name))
  }
  return groups
}

/**
 * Builds the error for a cycle. Every service in `names` depends on another service in `names`, so
 * following dependencies always leads to a cycle.
 */
function cycleError(
  services: Readonly<Record<string, Service>>,
  names: readonly string[],
): PathError {
  const visited: string[] = []
  let name = names[0] ?? ''
  while (!visited.includes(name)) {
    visited.push(name)
    name =
      dependenciesOf(services, name).find((dependency) => names.includes(dependency.name))?.name ??
      name
  }
  const cycle = [...visited.slice(visited.indexOf(name)), name]
  return new PathError(['services', name, 'depends_on'], `dependency cycle: ${cycle.join(' → ')}`)
}
