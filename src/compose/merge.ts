/**
 * Merges stack files, and a service with the one that it extends. Mappings are merged, lists are
 * appended without repeating an entry, and scalars are replaced. The tables below have the
 * exceptions. Source: compose-spec `13-merge.md`.
 */
import { isDeepStrictEqual } from 'node:util'
import { filePath } from '../store/specs/file-references.ts'
import { deviceTarget } from './device-fields.ts'
import { PathError, type Path } from './errors.ts'
import type { Mount, Port } from './short-forms.ts'
import type { EnvironmentFile, FileReference, Service } from './service-schema.ts'
import { isRecord } from '../base/json.ts'

type Mapping = Readonly<Record<string, unknown>>

/** Service options that a later file replaces as a whole. A variable without a value counts too. */
const REPLACED =
  /^(?:command|entrypoint|healthcheck\.test|(?:ulimits|environment|build\.args)\..+)$/

/** A list in which an entry replaces the earlier entries that have the same key. */
interface KeyedList {
  readonly key: (entry: unknown) => string | undefined
  /**
   * The merged list is sorted as `docker stack` sorts it. Otherwise a switch between the two tools
   * would replace the service's tasks.
   */
  readonly order?: (entry: unknown) => string | number
  /** Tells apart one file's entries with the same key. They are kept or replaced together. */
  readonly variant?: (entry: unknown) => string | undefined
}

const KEYED_LISTS: ReadonlyMap<string, KeyedList> = new Map<string, KeyedList>([
  [
    'ports',
    {
      key: portKey,
      order: (entry) => (entry as Port).published ?? 0,
      variant: (entry) => (entry as Port).host_ip,
    },
  ],
  ['volumes', { key: mountTarget, order: mountTarget }],
  ['devices', { key: deviceTarget }],
  ['secrets', fileList('secret')],
  ['configs', fileList('config')],
  ['env_file', { key: (entry) => environmentFilePath(entry as EnvironmentFile) }],
])

/**
 * Compose also keeps entries that differ only in their target, but a swarm cannot publish one port
 * twice.
 */
function portKey(entry: unknown): string {
  const { published, target, protocol = 'tcp' } = entry as Port
  return published === undefined ? `:${target}/${protocol}` : `${published}/${protocol}`
}

function mountTarget(entry: unknown): string {
  return (entry as Mount).target?.replace(/(?<=.)\/$/, '') ?? ''
}

function fileList(kind: 'secret' | 'config'): KeyedList {
  return {
    key: (entry) => {
      const { source = '', target } = entry as FileReference
      return filePath(kind, target || source)
    },
    order: (entry) => (entry as FileReference).source ?? '',
  }
}

function environmentFilePath(entry: EnvironmentFile): string | undefined {
  return typeof entry === 'string' ? entry : entry.path
}

/** Merges `later` into `earlier`, after removing the `cleared` paths from `earlier`. */
export function mergeFiles<T extends Mapping>(earlier: T, later: T, cleared: readonly Path[]): T {
  const paths = cleared.flatMap((path) => [path, ...clearedNotations(earlier, later, path)])
  const base = paths.reduce<Mapping>((rest, path) => withoutPath(rest, path), earlier)
  const nulls = overridingNulls(base, later)
  return mergeMappings(
    base,
    nulls.reduce<Mapping>((rest, path) => withoutPath(rest, path), later),
    [],
  ) as T
}

/** In Compose, a logging option that is null keeps its earlier value. */
function overridingNulls(earlier: Mapping, later: Mapping): Path[] {
  return Object.entries((later['services'] ?? {}) as Record<string, Service>).flatMap(
    ([name, { notations = {}, logging = {} }]) => {
      const old = valueAt(earlier, ['services', name, 'logging'])
      if (!isRecord(old) || changesDriver(old, logging)) return []
      return Object.entries(logging.options ?? {}).flatMap(([option, value]) => {
        const isKept =
          `null ${option}` in notations && valueAt(old, ['options', option]) !== undefined
        return isKept && value === '' ? [['services', name, 'logging', 'options', option]] : []
      })
    },
  )
}

/**
 * Compose cannot reset an entry of a `NAME=value` list, and merges two mappings into such a list.
 * @throws PathError instead of ignoring the tag as Compose does
 */
function clearedNotations(earlier: Mapping, later: Mapping, path: Path): Path[] {
  const notations = [...path.slice(0, 2), 'notations']
  const parent = path.slice(2, -1).join('.')
  const isRemoved = valueAt(earlier, path) !== undefined && valueAt(later, path) === undefined
  if (isRemoved && valueAt(earlier, [...notations, parent]) === 'list') {
    const problem = 'Compose ignores !reset for an entry that comes from a list or an earlier merge'
    throw new PathError(path, `${problem}; put !override on the whole of "${parent}"`)
  }
  return Object.keys(valueAt(earlier, notations) ?? {})
    .filter((option) => `${option}.`.startsWith(`${path.slice(2).join('.')}.`))
    .map((option) => [...notations, option])
}

function valueAt(mapping: Mapping, path: Path): unknown {
  return path.reduce<unknown>((value, key) => (isRecord(value) ? value[key] : undefined), mapping)
}

/** Compose also lets an entry replace an earlier one of the same file. */
export function withoutRepeats(service: Service): Service {
  const lists = (['volumes', 'secrets', 'configs', 'devices'] as const).flatMap((name) => {
    const entries = service[name]?.map(
      (entry) => [KEYED_LISTS.get(name)?.key(entry), entry] as const,
    )
    return entries === undefined ? [] : [[name, [...new Map(entries).values()]] as const]
  })
  return { ...service, ...Object.fromEntries(lists) }
}

function withoutPath(mapping: Mapping, [name = '', ...rest]: Path): Mapping {
  const { [name]: inner, ...others } = mapping
  if (inner === undefined || rest.length === 0) return others
  return isRecord(inner) ? { ...mapping, [name]: withoutPath(inner, rest) } : mapping
}

function mergeMappings(earlier: Mapping, later: Mapping, path: readonly string[]): Mapping {
  const entries = Object.entries(later).map(([name, value]) => {
    const isNew = !Object.hasOwn(earlier, name)
    return [name, isNew ? value : mergeValues(earlier[name], value, [...path, name])] as const
  })
  return { ...earlier, ...Object.fromEntries(entries) }
}

function mergeValues(earlier: unknown, later: unknown, path: readonly string[]): unknown {
  const option = path[0] === 'services' ? path.slice(2).join('.') : ''
  if (REPLACED.test(option)) return later
  if (Array.isArray(earlier) && Array.isArray(later)) {
    return path[0] === 'networks' ? mergePools(earlier, later) : mergeLists(earlier, later, option)
  }
  if (!isRecord(earlier) || !isRecord(later)) return later ?? earlier
  if (option === 'notations') return mergeNotations(earlier, later)
  // The short syntax of `depends_on` stands for the default condition.
  if (option.startsWith('depends_on.') && Object.keys(later).length === 0) return later
  // Logging options do not carry over to a different driver.
  if (option === 'logging' && changesDriver(earlier, later)) return later
  return mergeMappings(earlier, later, path)
}

function changesDriver(earlier: Mapping, { driver }: Mapping): boolean {
  return driver !== undefined && driver !== (earlier['driver'] ?? driver)
}

function mergeNotations(earlier: Mapping, later: Mapping): Mapping {
  const merged = Object.keys(later).filter((option) => option in earlier)
  return { ...earlier, ...later, ...Object.fromEntries(merged.map((option) => [option, 'list'])) }
}

function mergeLists(earlier: readonly unknown[], later: readonly unknown[], name: string): unknown {
  const list = KEYED_LISTS.get(name)
  if (list === undefined) {
    const isNew = (entry: unknown): boolean => !earlier.some((old) => isDeepStrictEqual(old, entry))
    return [...earlier, ...later.filter(isNew)]
  }
  const { key, order = () => 0, variant = () => '' } = list
  const groups = new Map([...Map.groupBy(earlier, key), ...Map.groupBy(later, key)])
  const merged = [...groups.values()].flatMap((group) => [
    ...new Map(group.map((entry) => [variant(entry), entry])).values(),
  ])
  return merged.toSorted((a, b) => {
    const [first, second] = [order(a), order(b)]
    return first < second ? -1 : Number(first > second)
  })
}

/** The later `ipam.config` decides which subnets there are, and inherits their other settings. */
function mergePools(earlier: readonly Mapping[], later: readonly Mapping[]): readonly Mapping[] {
  if (later.length === 0) return earlier
  return later.map((pool) => {
    const same = earlier.find(({ subnet }) => subnet === pool['subnet'])
    return mergeMappings(same ?? {}, pool, [])
  })
}
