/**
 * Decides whether two task templates are equivalent. Some clients spell out values that others
 * omit: Go clients write `ForceUpdate: 0`, and Docker's Python SDK sends back the defaults that it
 * received when it scales a service. Specs are stored as received, but these differences must not
 * cause tasks to be replaced.
 */
import { isDeepStrictEqual } from 'node:util'
import { isRecord, type PlainRecord } from '../../store/plain-value.ts'
import { RESTART_DELAY_DEFAULT_NS } from '../../store/specs/restart-policy.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { isEmpty } from '../../base/json.ts'

/** Default time between the stop signal and SIGKILL. */
const STOP_GRACE_DEFAULT_NS = 10_000_000_000

/** User-defined maps, in which an empty string is a real value. */
const USER_MAP_FIELDS = new Set(['DriverOpts', 'Labels', 'Options', 'Sysctls'])

/** Returns the template with its defaults filled in. */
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
 * Whether tasks created from the two templates are interchangeable. Registry credentials are
 * ignored because they only affect how the image is fetched. Networks are ignored because they are
 * compared separately, by ID, as part of the endpoint.
 */
export function isSameTemplate(a: TaskSpec, b: TaskSpec): boolean {
  return isDeepStrictEqual(a, b) || isEquivalent(normalise(a), normalise(b))
}

/** Returns the same text for all templates that {@link isSameTemplate} considers equivalent. */
export function canonicalTemplate(template: TaskSpec): string {
  return JSON.stringify(withoutEmpty(normalise(template)))
}

/** Also sorts the fields. */
function withoutEmpty(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutEmpty)
  if (!isRecord(value)) return value
  const fields = sortedFields(value).map(([name, field]) => {
    const isUserMap = USER_MAP_FIELDS.has(name) && isRecord(field)
    return [name, isUserMap ? sortedFields(field) : withoutEmpty(field)] as const
  })
  return Object.fromEntries(fields.filter(([, field]) => !isEmpty(field)))
}

function sortedFields(record: PlainRecord): [string, unknown][] {
  return Object.entries(record).toSorted(([a], [b]) => (a < b ? -1 : 1))
}

function normalise(template: TaskSpec): object {
  const { SealedAccount: _account, ...ContainerSpec } = template.ContainerSpec
  const { Networks: _networks, ImagePlatforms: _platforms, ...rest } = template
  const { SwapBytes: swap, MemorySwappiness: swappiness } = template.Resources ?? {}
  // For the swap settings, 0 differs from a missing field.
  return {
    ...withTemplateDefaults({ ...rest, ContainerSpec }),
    zeros: [swap === 0, swappiness === 0],
  }
}

/**
 * Compares deeply, treating an empty field like a missing one. Defaults must already be filled in.
 */
function isEquivalent(a: unknown, b: unknown): boolean {
  if (a === b || (isEmpty(a) && isEmpty(b))) return true
  if (Array.isArray(a) && Array.isArray(b)) {
    return a.length === b.length && a.every((item, index) => isEquivalent(item, b[index]))
  }
  const before = toFields(a)
  const after = toFields(b)
  if (before === undefined || after === undefined) return false
  return Object.keys({ ...before, ...after }).every((name) =>
    USER_MAP_FIELDS.has(name)
      ? isDeepStrictEqual(before[name] ?? {}, after[name] ?? {})
      : isEquivalent(before[name], after[name]),
  )
}

function toFields(value: unknown): PlainRecord | undefined {
  if (value === undefined) return {}
  return isRecord(value) ? value : undefined
}
