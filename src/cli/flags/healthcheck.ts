/**
 * Converts the health check flags of `service create` and `update` to a spec, as the Docker CLI
 * does.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ContainerSpec, HealthcheckSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'

/** Returns an empty object if no flag is set, so that the image's own health check applies. */
export function healthcheckMember(args: Arguments): Pick<ContainerSpec, 'Healthcheck'> {
  const spec = healthcheck(args)
  if (!args.flag('no-healthcheck')) {
    return Object.keys(spec).length === 0 ? {} : { Healthcheck: spec }
  }
  if (Object.keys(spec).length > 0) {
    throw new CommandError('--no-healthcheck conflicts with --health-* options')
  }
  return { Healthcheck: { Test: ['NONE'] } }
}

/**
 * Applies the flags to the existing health check. Returns undefined if the service still has none
 * of its own.
 */
export function changedHealthcheck(
  args: Arguments,
  before: HealthcheckSpec | undefined,
): HealthcheckSpec | undefined {
  const { Healthcheck: change } = healthcheckMember(args)
  if (change === undefined || args.flag('no-healthcheck')) return change ?? before
  const { Test: test, ...kept } = before ?? {}
  // Setting any health check option re-enables a disabled check.
  const isKept = test !== undefined && test[0] !== 'NONE'
  return { ...kept, ...(isKept ? { Test: test } : {}), ...change }
}

function healthcheck(args: Arguments): HealthcheckSpec {
  const line = args.text('health-cmd') ?? ''
  return withoutUndefined({
    Test: line === '' ? undefined : ['CMD-SHELL', line],
    Interval: args.number('health-interval', 'duration'),
    Timeout: args.number('health-timeout', 'duration'),
    StartPeriod: args.number('health-start-period', 'duration'),
    StartInterval: args.number('health-start-interval', 'duration'),
    Retries: args.number('health-retries', 'uint'),
  })
}
