/**
 * When two templates of tasks mean the same. Clients spell out what others leave out: those in Go
 * write `ForceUpdate: 0`, and Docker's SDK for Python sends the defaults that it was shown back
 * with a new number of replicas. Specs are stored as they come; no task is replaced for that.
 */
import { isDeepStrictEqual } from 'node:util'
import { isRecord } from '../../store/plain-value.ts'
import type { PlainRecord } from '../../store/plain-value.ts'
import { RESTART_DELAY_DEFAULT_NS } from '../../store/specs/restart-policy.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'

/** What a container has between its stop signal and its end when the template names no time. */
const STOP_GRACE_DEFAULT_NS = 10_000_000_000

/** Maps of the user's, where an empty text is a value. */
const MAPS = new Set(['DriverOpts', 'Labels', 'Options', 'Sysctls'])

/** The template as it acts. */
export function withTemplateDefaults(template: TaskSpec): TaskSpec {
  return {
    ...template,
    ContainerSpec: {
      StopGracePeriod: STOP_GRACE_DEFAULT_NS,
      Isolation: 'default',
      ...template.ContainerSpec,
    },
    RestartPolicy: {
      Condition: 'any',
      Delay: RESTART_DELAY_DEFAULT_NS,
      MaxAttempts: 0,
      ...template.RestartPolicy,
    },
    Resources: { Limits: {}, Reservations: {}, ...template.Resources },
    Placement: template.Placement ?? {},
    Runtime: template.Runtime ?? 'container',
  }
}

/**
 * Whether a task made from the one is as good as one made from the other. An account only says how
 * its image arrives, and what networks are called does not matter: endpoints have their ids.
 */
export function isSameTemplate(one: TaskSpec, other: TaskSpec): boolean {
  return isDeepStrictEqual(one, other) || meansTheSame(asItActs(one), asItActs(other))
}

function asItActs(template: TaskSpec): TaskSpec {
  const { SealedAccount: _account, ...ContainerSpec } = template.ContainerSpec
  const { Networks: _networks, ImagePlatforms: _platforms, ...rest } = template
  return withTemplateDefaults({ ...rest, ContainerSpec })
}

/** Once defaults stand where they act, an empty member says no more than none. */
function meansTheSame(one: unknown, other: unknown): boolean {
  if (one === other || (isEmpty(one) && isEmpty(other))) return true
  if (Array.isArray(one) && Array.isArray(other)) {
    return one.length === other.length && one.every((item, at) => meansTheSame(item, other[at]))
  }
  const before = membersOf(one)
  const after = membersOf(other)
  if (before === undefined || after === undefined) return false
  return Object.keys({ ...before, ...after }).every((name) =>
    MAPS.has(name)
      ? isDeepStrictEqual(before[name] ?? {}, after[name] ?? {})
      : meansTheSame(before[name], after[name]),
  )
}

function membersOf(value: unknown): PlainRecord | undefined {
  if (value === undefined) return {}
  return isRecord(value) ? value : undefined
}

function isEmpty(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return !value
  return Object.keys(value).length === 0
}
