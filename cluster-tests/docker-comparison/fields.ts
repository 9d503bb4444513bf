/** Records an API response field by field, so that each field is compared on its own. */
import { existsSync } from 'node:fs'
import type { Difference } from './comparison.ts'
import type { Engine } from './engine.ts'

/** Maps whose keys are data. Each is recorded as a whole. */
const MAPS = /\.(?:Labels|Options|Ports|PortBindings|ExposedPorts|Volumes|Tmpfs)$/

/** Lists whose order has no meaning. The docker CLI sends `Binds` in random order. */
const SETS = /\.(?:Mounts|Ports|Env|Binds)$/

/** Fields whose values depend on the machine or on chance, with a function that describes them. */
const DESCRIBERS: readonly (readonly [RegExp, (value: unknown) => unknown])[] = [
  [/\.(?:\w+Path|UpperDir|MergedDir|WorkDir|LowerDir|Mountpoint)$/, describePaths],
  [/\.(?:SandboxKey|CgroupnsMode|Runtime)$/, (value) => (value === '' ? '' : '<set>')],
  [
    /\.(?:Pid|Created|Size|VirtualSize)$/,
    (value) => (typeof value === 'number' ? value > 0 : value),
  ],
  [/\.MacAddress$/, (value) => String(value).replace(/^02(?::[0-9a-f]{2}){5}$/, '<mac>')],
  [/\.Aliases$/, (value) => (Array.isArray(value) ? value.map(maskShortId) : value)],
  [/\.Status$/, (value) => String(value).replace(/(?:Less than a|\d+) seconds?/, '<duration>')],
  [/\.(?:Masked|Readonly)Paths$/, (value) => Array.isArray(value) && value.length > 0],
  // The number of checks that have run so far depends on timing.
  [/\.Health\.Log$/, (value) => (Array.isArray(value) ? value.slice(0, 1) : value)],
]

/** Records each field of `value` under the label `NAME.PATH`. */
export function recordFields(engine: Engine, name: string, value: unknown): void {
  const describe = DESCRIBERS.find(([pattern]) => pattern.test(name))?.[1]
  if (describe !== undefined) engine.record(name, describe(value))
  else if (Array.isArray(value) && SETS.test(name)) engine.record(name, sorted(value))
  else if (!hasFields(value) || MAPS.test(name)) engine.record(name, value)
  else
    for (const [key, field] of Object.entries(value)) recordFields(engine, `${name}.${key}`, field)
}

/** Requests an object, records its fields and returns it. */
export async function checkFields(engine: Engine, name: string, path: string): Promise<unknown> {
  const { status, body } = await engine.request('GET', path)
  if (status !== 200) throw new Error(`${engine.name}: GET ${path}: ${JSON.stringify(body)}`)
  recordFields(engine, name, body)
  return body
}

/** Declares the same difference for each field under each name. */
export function differing(
  names: readonly string[],
  fields: Readonly<Record<string, unknown>>,
  reason: string,
): Record<string, Difference> {
  const entries = names.flatMap((name) =>
    Object.entries(fields).map(
      ([field, skein]) => [`${name}.${field}`, { reason, skein }] as const,
    ),
  )
  return Object.fromEntries(entries)
}

function hasFields(value: unknown): value is object {
  return (
    typeof value === 'object' &&
    value !== null &&
    !Array.isArray(value) &&
    Object.keys(value).length > 0
  )
}

/** Sorts a list, and shortens the paths of volumes, which depend on the engine. */
function sorted(list: readonly unknown[]): unknown[] {
  const encoded = list.map((item) =>
    JSON.stringify(item, (key, part: unknown) => {
      if (hasFields(part))
        return Object.fromEntries(Object.entries(part).toSorted(([a], [b]) => a.localeCompare(b)))
      return key === 'Source'
        ? String(part).replace(/^\/.*\/volumes\/([^/]+)(?:\/_data)?$/, '<volumes>/$1')
        : part
    }),
  )
  return encoded.toSorted().map((text) => JSON.parse(text) as unknown)
}

/** The short ID of a service container is not hexadecimal. */
function maskShortId(name: unknown): string {
  return String(name).replace(/^[0-9a-z]{12}$/, '<short id>')
}

function describePaths(value: unknown): string {
  if (value === '') return ''
  return String(value)
    .split(':')
    .every((path) => existsSync(path))
    ? '<existing path>'
    : '<missing path>'
}
