/**
 * Merges stack files. Mappings are merged, lists are appended and scalars are replaced. Values that
 * would conflict if combined are replaced as a whole: a command, a mount at the same target or a
 * published port. Source: compose-spec `13-merge.md`; docker/cli `cli/compose/loader/merge.go` for
 * ports and secrets.
 */
import type { Path } from './errors.ts'
import type { Mount, Port } from './short-forms.ts'
import type { FileReference } from './service-schema.ts'

type Mapping = Readonly<Record<string, unknown>>

/** Service lists that a later file replaces. */
const REPLACED_LISTS: ReadonlySet<string> = new Set(['command', 'entrypoint', 'healthcheck.test'])
/** Service mappings that a later file replaces. */
const REPLACED_MAPPINGS = /^ulimits\./

/** Service lists in which an entry replaces earlier entries with the same key. */
const ENTRY_KEYS: Readonly<Record<string, (entry: unknown) => string | undefined>> = {
  ports: (entry) => {
    const { published, protocol = 'tcp' } = entry as Port
    return published === undefined ? undefined : `${published}/${protocol}`
  },
  volumes: (entry) => (entry as Mount).target,
  secrets: (entry) => (entry as FileReference).source,
  configs: (entry) => (entry as FileReference).source,
}

/** Sort keys for the lists in `ENTRY_KEYS`, which are sorted after they are merged. */
const SORT_KEYS: Readonly<Record<string, (entry: unknown) => string | number>> = {
  ports: (entry) => (entry as Port).published ?? 0,
  volumes: (entry) => (entry as Mount).target ?? '',
  secrets: (entry) => (entry as FileReference).source ?? '',
  configs: (entry) => (entry as FileReference).source ?? '',
}

/** Merges `later` into `earlier`, after removing the `cleared` paths from `earlier`. */
export function mergeFiles<T extends Mapping>(earlier: T, later: T, cleared: readonly Path[]): T {
  const base = cleared.reduce<Mapping>((rest, path) => withoutPath(rest, path), earlier)
  return mergeMappings(base, later, []) as T
}

function withoutPath(mapping: Mapping, [name = '', ...rest]: Path): Mapping {
  const { [name]: inner, ...others } = mapping
  if (inner === undefined || rest.length === 0) return others
  return isMapping(inner) ? { ...mapping, [name]: withoutPath(inner, rest) } : mapping
}

function mergeMappings(earlier: Mapping, later: Mapping, path: readonly string[]): Mapping {
  const merged: Record<string, unknown> = { ...earlier }
  for (const [name, value] of Object.entries(later)) {
    merged[name] = name in earlier ? mergeValues(earlier[name], value, [...path, name]) : value
  }
  return merged
}

function mergeValues(earlier: unknown, later: unknown, path: readonly string[]): unknown {
  const servicePath = path[0] === 'services' ? path.slice(2).join('.') : ''
  if (Array.isArray(earlier) && Array.isArray(later)) {
    if (REPLACED_LISTS.has(servicePath)) return later.length === 0 ? earlier : later
    return mergeLists(earlier, later, servicePath)
  }
  if (!isMapping(earlier) || !isMapping(later) || REPLACED_MAPPINGS.test(servicePath))
    return later ?? earlier
  // Logging options do not carry over to a different driver.
  const driver = servicePath === 'logging' ? later['driver'] : undefined
  if (driver !== undefined && driver !== (earlier['driver'] ?? driver)) return later
  return mergeMappings(earlier, later, path)
}

function mergeLists(earlier: readonly unknown[], later: readonly unknown[], name: string): unknown {
  const keyOf = ENTRY_KEYS[name]
  const orderOf = SORT_KEYS[name]
  if (keyOf === undefined || orderOf === undefined) {
    const isNew = (entry: unknown): boolean => typeof entry !== 'string' || !earlier.includes(entry)
    return [...earlier, ...later.filter(isNew)]
  }
  const replaced = new Set(later.map(keyOf))
  replaced.delete(undefined)
  const remaining = earlier.filter((entry) => !replaced.has(keyOf(entry)))
  return [...remaining, ...later].toSorted((a, b) => {
    const [first, second] = [orderOf(a), orderOf(b)]
    return first < second ? -1 : Number(first > second)
  })
}

function isMapping(value: unknown): value is Mapping {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
