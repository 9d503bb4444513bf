/** The errors with which a user's spec is refused. Each message begins with its subject. */
import { SwarmError, type ErrorCode } from '../../base/errors.ts'
import type { NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'

export function serviceError(spec: ServiceSpec, problem: string, code?: ErrorCode): SwarmError {
  return new SwarmError(code ?? 'INVALID_ARGUMENT', `service "${spec.Name}": ${problem}`)
}

export function networkError(spec: NetworkSpec, problem: string, code?: ErrorCode): SwarmError {
  return new SwarmError(code ?? 'INVALID_ARGUMENT', `network ${spec.Name}: ${problem}`)
}
