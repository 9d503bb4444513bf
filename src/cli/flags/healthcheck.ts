/**
 * Converts the health check flags of `service create` and `update` to a spec, as the Docker CLI
 * does.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ContainerSpec, HealthcheckSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'

/**
 * Parses the health check flags. Returns an empty object if none is set, so that the image's own
 * health check applies.
 */
export function parseHealthcheckFlags(args: Arguments): Pick<ContainerSpec, 'Healthcheck'> {
  const spec = buildHealthcheck(args)
  if (!args.flag('no-healthcheck')) {
    return Object.keys(spec).length === 0 ? {} : { Healthcheck: spec }
  }
  if (Object.keys(spec).length > 0) {
    throw new CommandError('--no-healthcheck conflicts with --health-* options')
  }
  return { Healthcheck: { Test: ['NONE'] } }
}

/**
 * Applies the flags to the existing health check. Returns undefined if the service has no health
 * check and the flags do not add one.
 */
export function updateHealthcheck(
  args: Arguments,
  previous: HealthcheckSpec | undefined,
): HealthcheckSpec | undefined {
  const { Healthcheck: change } = parseHealthcheckFlags(args)
  if (change === undefined || args.flag('no-healthcheck')) return change ?? previous
  const { Test: test, ...settings } = previous ?? {}
  // Setting any health check option re-enables a disabled check.
  const keepsTest = test !== undefined && test[0] !== 'NONE'
  return { ...settings, ...(keepsTest ? { Test: test } : {}), ...change }
}

function buildHealthcheck(args: Arguments): HealthcheckSpec {
  const command = args.text('health-cmd') ?? ''
  return withoutUndefined({
    Test: command === '' ? undefined : ['CMD-SHELL', command],
    Interval: args.number('health-interval', 'duration'),
    Timeout: args.number('health-timeout', 'duration'),
    StartPeriod: args.number('health-start-period', 'duration'),
    StartInterval: args.number('health-start-interval', 'duration'),
    Retries: args.number('health-retries', 'uint'),
  })
}
