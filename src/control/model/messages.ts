/** The parts of errors and warnings that name their subjects. */
import { SwarmError, type ErrorCode } from '../../base/errors.ts'
import { nameList } from '../../base/wording.ts'
import type { NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'

export function serviceError(spec: ServiceSpec, problem: string, code?: ErrorCode): SwarmError {
  return new SwarmError(code ?? 'INVALID_ARGUMENT', `service "${spec.Name}": ${problem}`)
}

export function networkError(spec: NetworkSpec, problem: string, code?: ErrorCode): SwarmError {
  return new SwarmError(code ?? 'INVALID_ARGUMENT', `network ${spec.Name}: ${problem}`)
}

/** The most names that a warning lists, and that a status lists. The rest are only counted. */
export const WARNING_NAMES_MAX = 5
export const STATUS_NAMES_MAX = 10

/** Returns `site a` or `sites a and b`. */
export function namedList(noun: string, names: readonly string[], limit: number): string {
  return `${noun}${names.length === 1 ? '' : 's'} ${nameList(names, limit)}`
}

export const NEEDS_UPGRADE = 'a newer Skein on every node; see `skein swarm upgrade`'
