/**
 * Maps services to SPIFFE IDs. A service in a stack gets `/STACK/SERVICE`, and any other service
 * gets `/NAME`. Joining the segments with an underscore gives back the service's name, which is
 * unique, so two services never share an ID. Source: spiffe/spiffe `standards/SPIFFE-ID.md`.
 */
import { STACK_LABEL, type ServiceSpec } from './spec.ts'

type NamedService = Pick<ServiceSpec, 'Name' | 'Labels'>

/** Returns the path of the service's SPIFFE ID, or undefined if the service cannot have one. */
export function identityPath({ Name: name, Labels: labels }: NamedService): string | undefined {
  const stack = labels?.[STACK_LABEL] ?? ''
  if (stack !== '' && !name.startsWith(`${stack}_`)) return undefined
  const segments = stack === '' ? [name] : [stack, name.slice(stack.length + 1)]
  return segments.every(isPathSegment) ? `/${segments.join('/')}` : undefined
}

/** Explains why {@link identityPath} has no result, or returns undefined if it has one. */
export function identityPathProblem(spec: NamedService): string | undefined {
  if (identityPath(spec) !== undefined) return undefined
  const stack = spec.Labels?.[STACK_LABEL] ?? ''
  return stack === '' || spec.Name.startsWith(`${stack}_`)
    ? 'a SPIFFE ID can contain only letters, digits, dots, dashes and underscores; use another name'
    : `it cannot have a SPIFFE ID, because its label ${STACK_LABEL} is "${stack}" but its name ` +
        `does not start with "${stack}_"; remove that label or use another name`
}

export function spiffeId(trustDomain: string, path: string): string {
  return `spiffe://${trustDomain}${path}`
}

export function isTrustDomain(name: string): boolean {
  return name.length <= 255 && /^[a-z0-9_-]+(?:\.[a-z0-9_-]+)*$/.test(name)
}

function isPathSegment(segment: string): boolean {
  return /^[\w.-]+$/.test(segment) && segment !== '.' && segment !== '..'
}
