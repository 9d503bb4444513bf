/**
 * Computes a container's effective health check. The service's settings override the image's, and
 * Docker's defaults fill in the rest. Follows the behaviour of moby's `daemon/health.go` and
 * `daemon/commit.go` (`merge`).
 */
import type { ReadyImage } from '../../image/interfaces.ts'
import type { HealthcheckSpec } from '../../store/specs/spec.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

/** Docker's defaults. */
export const HEALTH_DEFAULTS = {
  intervalMs: 30_000,
  timeoutMs: 30_000,
  startPeriodMs: 0,
  startIntervalMs: 5_000,
  retries: 3,
} as const

/**
 * Longest delay that a timer supports. Durations are capped at this value, because those from an
 * image have not been validated.
 */
const TIMER_MS_MAX = 2 ** 31 - 1

/** The shell for `CMD-SHELL` checks if the image does not set SHELL. */
const SHELL_DEFAULT = ['/bin/sh', '-c']

/** A health check with all defaults applied. */
export interface HealthCheck {
  readonly argv: readonly string[]
  /** Time from the end of one check to the start of the next. */
  readonly intervalMs: number
  readonly timeoutMs: number
  /** Failures in the start period do not count. */
  readonly startPeriodMs: number
  /** The interval during the start period, until a check passes. */
  readonly startIntervalMs: number
  /** Number of consecutive failures after which the container is unhealthy. */
  readonly retries: number
}

/** Returns a container's health check, or undefined if it has none or the command is empty. */
export function effectiveCheck(
  spec: HealthcheckSpec | undefined,
  image: ReadyImage['config'],
): HealthCheck | undefined {
  const configured = spec ?? {}
  const inherited = image.healthcheck ?? {}
  const argv = toArgv(
    nonEmptyOrUndefined(configured.Test) ?? nonEmptyOrUndefined(inherited.Test) ?? [],
    image.shell,
  )
  if (argv === undefined) return undefined
  const durationMs = (name: DurationName, fallback: number): number => {
    const ns = positiveOrUndefined(configured[name]) ?? positiveOrUndefined(inherited[name])
    return ns === undefined ? fallback : Math.min(ns / NS_PER_MS, TIMER_MS_MAX)
  }
  return {
    argv,
    intervalMs: durationMs('Interval', HEALTH_DEFAULTS.intervalMs),
    timeoutMs: durationMs('Timeout', HEALTH_DEFAULTS.timeoutMs),
    startPeriodMs: durationMs('StartPeriod', HEALTH_DEFAULTS.startPeriodMs),
    startIntervalMs: durationMs('StartInterval', HEALTH_DEFAULTS.startIntervalMs),
    retries:
      positiveOrUndefined(configured.Retries) ??
      positiveOrUndefined(inherited.Retries) ??
      HEALTH_DEFAULTS.retries,
  }
}

type DurationName = 'Interval' | 'Timeout' | 'StartPeriod' | 'StartInterval'

function toArgv(
  [kind, ...args]: readonly string[],
  shell: readonly string[] = SHELL_DEFAULT,
): readonly string[] | undefined {
  if (args.length === 0 || args[0] === '') return undefined
  if (kind === 'CMD') return args
  return kind === 'CMD-SHELL' ? [...shell, ...args] : undefined
}

function nonEmptyOrUndefined(test: readonly string[] | undefined): readonly string[] | undefined {
  return test === undefined || test.length === 0 ? undefined : test
}

function positiveOrUndefined(value: number | undefined): number | undefined {
  return value === undefined || value <= 0 ? undefined : value
}
