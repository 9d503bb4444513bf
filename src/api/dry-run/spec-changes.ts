/** Lists the fields in which two specs differ. */
import { isRecord } from '../../store/plain-value.ts'
import { CREDENTIALS, type ServiceSpec } from '../../store/specs/spec.ts'
import { specJson } from '../services/service-spec-json.ts'

export interface FieldChange {
  /** The path in the spec, such as `TaskTemplate.ContainerSpec.Image`. */
  readonly Field: string
  /** Absent if the field is added. */
  readonly Before?: unknown
  /** Absent if the field is removed. */
  readonly After?: unknown
}

/** Fields that may hold passwords. Their values are hidden, because dry runs end up in CI logs. */
const SENSITIVE = /^RegistryAuth$|\.ContainerSpec\.Env\b|\.DriverConfig\.Options\./
const HIDDEN = '(hidden)'

export function specChanges(before: object, after: object): FieldChange[] {
  const [old, next] = [new Map(leaves(before, '')), new Map(leaves(after, ''))]
  return [...new Set([...old.keys(), ...next.keys()])]
    .filter((Field) => JSON.stringify(old.get(Field)) !== JSON.stringify(next.get(Field)))
    .map((Field) => {
      const shown = (value: unknown): unknown => (SENSITIVE.test(Field) ? HIDDEN : value)
      return {
        Field,
        ...(old.has(Field) && { Before: shown(old.get(Field)) }),
        ...(next.has(Field) && { After: shown(next.get(Field)) }),
      }
    })
}

/** Like {@link specChanges}, but lists environment variables by name and includes credentials. */
export function serviceSpecChanges(before: ServiceSpec, after: ServiceSpec): FieldChange[] {
  const changes = specChanges(comparable(before, byName), comparable(after, byName))
  if (changes.length > 0) return changes
  // Only the order of the variables can still differ, which replaces the tasks too.
  return specChanges(comparable(before, inOrder), comparable(after, inOrder))
}

function comparable(spec: ServiceSpec, convert: (variables: readonly string[]) => object): object {
  const container = spec.TaskTemplate.ContainerSpec
  const ContainerSpec = { ...container, Env: convert(container.Env ?? []) as readonly string[] }
  const json = specJson({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } })
  // The round trip turns raw JSON numbers into plain values.
  return { ...(JSON.parse(JSON.stringify(json)) as object), RegistryAuth: container[CREDENTIALS] }
}

function inOrder(variables: readonly string[]): object {
  return variables
}

function byName(variables: readonly string[]): object {
  return Object.fromEntries(variables.map((text) => [text.split('=', 1)[0] ?? '', text]))
}

/** @yields the path and value of each field that is set. A list of strings counts as one value. */
function* leaves(value: unknown, path: string): Generator<[string, unknown]> {
  if (isRecord(value)) {
    for (const [name, field] of Object.entries(value)) {
      yield* leaves(field, path === '' ? name : `${path}.${name}`)
    }
  } else if (Array.isArray(value) && value.every(isRecord)) {
    for (const [index, item] of value.entries()) yield* leaves(item, `${path}[${index}]`)
  } else if (value !== undefined && value !== null) yield [path, value]
}
