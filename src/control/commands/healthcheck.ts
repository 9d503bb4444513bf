/**
 * Validates a service's health check, with Docker's rules and messages. A test of an unknown kind
 * is also rejected, whereas Docker accepts it and never runs it. The behaviour follows
 * `validateHealthCheck` in SwarmKit's `manager/controlapi/service.go`.
 */
import { SwarmError } from '../../base/errors.ts'
import type { HealthcheckSpec } from '../../store/specs/spec.ts'

/** 1 ms in nanoseconds, the shortest non-zero duration that Docker accepts. */
const HEALTH_DURATION_NS_MIN = 1_000_000

/** It must fit in a millisecond timer. @limit services Interval or timeout of a health check. */
const HEALTH_DURATION_NS_MAX = 14 * 24 * 3600 * 1e9

/** @limit services Retries of a health check. */
const HEALTH_RETRIES_MAX = 10_000

/** @limit services Command of a health check. Every task carries a copy. */
const HEALTH_TEST_LENGTH_MAX = 32 * 1024

const DURATIONS = ['Interval', 'Timeout', 'StartPeriod', 'StartInterval'] as const

/** @throws INVALID_ARGUMENT */
export function assertValidHealthcheck(spec: HealthcheckSpec | undefined): void {
  if (spec === undefined) return
  for (const name of DURATIONS) {
    const ns = spec[name] ?? 0
    if (ns === 0) continue
    if (ns < HEALTH_DURATION_NS_MIN)
      throw invalidArgument(`${name} in HealthConfig cannot be less than 1ms`)
    if (ns > HEALTH_DURATION_NS_MAX) {
      throw invalidArgument(`${name} in HealthConfig cannot be more than 336h`)
    }
  }
  const retries = spec.Retries ?? 0
  if (retries < 0) throw invalidArgument('Retries in HealthConfig cannot be negative')
  if (retries > HEALTH_RETRIES_MAX) {
    throw invalidArgument(`Retries in HealthConfig cannot be more than ${HEALTH_RETRIES_MAX}`)
  }
  assertValidTest(spec.Test ?? [])
}

function assertValidTest(test: readonly string[]): void {
  const [kind, ...args] = test
  if (kind === undefined) return
  const length = args.reduce((sum, arg) => sum + arg.length, 0)
  if (length > HEALTH_TEST_LENGTH_MAX) {
    throw invalidArgument(
      `Test in HealthConfig cannot be longer than ${HEALTH_TEST_LENGTH_MAX} characters`,
    )
  }
  if (kind === 'NONE' && args.length === 0) return
  if (kind !== 'CMD' && kind !== 'CMD-SHELL') {
    throw invalidArgument(`Test in HealthConfig must be [NONE], [CMD, …] or [CMD-SHELL, line]`)
  }
  if ((args[0] ?? '') === '') throw invalidArgument(`Test in HealthConfig: ${kind} needs a command`)
}

function invalidArgument(detail: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `ContainerSpec: ${detail}`)
}
