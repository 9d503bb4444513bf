/**
 * Applies the edits of a stack file to a running service, as a three-way merge. A setting that is
 * the same before and after the edits keeps its running value. The file can therefore have
 * placeholders for secret values, and can leave out whatever it cannot express.
 */
import { isDeepStrictEqual } from 'node:util'
import { isRecord } from '../../base/json.ts'
import { variableName } from '../../compose/sections/service-section.ts'
import { HIDDEN } from '../../http/callers.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'

interface Versions<T> {
  /** The value that the file had before the edits. */
  readonly base: T
  readonly edited: T
  readonly current: T
}

type KeyOf = (item: unknown) => string

const fileName: KeyOf = (reference) => String(Object(reference).File?.Name)

/** The lists that are merged item by item, by their field. Any other list is replaced whole. */
const ITEM_KEYS: ReadonlyMap<string, KeyOf> = new Map<string, KeyOf>([
  ['Env', (variable) => variableName(String(variable))],
  [
    'Mounts',
    (mount) => JSON.stringify(['Type', 'Source', 'Target'].map((key) => Object(mount)[key])),
  ],
  ['Secrets', fileName],
  ['Configs', fileName],
])

/** Returns `current` itself if nothing has been edited. */
export function mergeSpecs(specs: Versions<ServiceSpec>): ServiceSpec {
  return merge(specs, '') as ServiceSpec
}

function merge({ base, edited, current }: Versions<unknown>, field: string): unknown {
  if (isDeepStrictEqual(base, edited)) return current
  const keyOf = ITEM_KEYS.get(field)
  if (keyOf !== undefined && Array.isArray(current)) {
    const merged = mergeItems({ base: toList(base), edited: toList(edited), current }, keyOf)
    return merged.length === 0 ? undefined : merged
  }
  if (!isRecord(edited) || !isRecord(current)) return edited
  const before = new Map(Object.entries(isRecord(base) ? base : {}))
  const [after, now] = [new Map(Object.entries(edited)), new Map(Object.entries(current))]
  const fields = [...new Set([...now.keys(), ...after.keys()])].map((name) => {
    const versions = { base: before.get(name), edited: after.get(name), current: now.get(name) }
    return [name, merge(versions, name)] as const
  })
  return Object.fromEntries(fields.filter(([, value]) => value !== undefined))
}

/** Keeps the order of the current items, and appends the new ones. */
function mergeItems(lists: Versions<readonly unknown[]>, keyOf: KeyOf): unknown[] {
  const index = (items: readonly unknown[]) => new Map(items.map((item) => [keyOf(item), item]))
  const [base, edited, existing] = [index(lists.base), index(lists.edited), index(lists.current)]
  const mergeItem = (key: string, current?: unknown): unknown =>
    merge({ base: base.get(key), edited: edited.get(key), current }, '')
  return [
    ...lists.current.map((item) => mergeItem(keyOf(item), item)),
    ...[...edited.keys()].filter((key) => !existing.has(key)).map((key) => mergeItem(key)),
  ].filter((item) => item !== undefined)
}

function toList(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : []
}

/**
 * Names the settings that would get a placeholder as their value, for example because a variable
 * or its service has been renamed.
 */
export function strayPlaceholders(next: ServiceSpec, current: ServiceSpec | undefined): string[] {
  const known = new Set(current && maskableValues(current).map(([, value]) => value))
  return maskableValues(next)
    .filter(([, value]) => value.includes(HIDDEN) && !known.has(value))
    .map(([subject]) => subject)
}

function maskableValues({ TaskTemplate }: ServiceSpec): (readonly [string, string])[] {
  const { Env = [], Mounts = [] } = TaskTemplate.ContainerSpec
  return [
    ...Env.map((variable) => [`the variable ${variableName(variable)}`, variable] as const),
    ...Mounts.flatMap(volumeOptions),
  ]
}

function volumeOptions({ Target, VolumeOptions }: MountSpec): (readonly [string, string])[] {
  return Object.entries(VolumeOptions?.DriverConfig?.Options ?? {}).map(([name, value]) => [
    `the option "${name}" of the volume at ${Target}`,
    value,
  ])
}
