/**
 * Restates the changes of a dry run in the terms of the stack file. The daemon reports the secrets
 * that carry local files, and compares lists by position, so one new mount shifts all the others.
 */
import type { ObjectChangeJson } from '../api/dry-run/prediction-json.ts'
import { specChanges, type FieldChange } from '../api/dry-run/spec-changes.ts'
import type { SwarmApi } from '../client/swarm-api.ts'
import { FILES_LABEL, isArchivePart } from '../store/specs/compose-mounts.ts'

export interface LocalSource {
  readonly label: string
  readonly isFile: boolean
}

/** The local files and folders of a deployment, by the names of their archives and volumes. */
export type LocalSources = ReadonlyMap<string, LocalSource>

export const NEW_CONTENT = { Before: '(old content)', After: '(new content)' } as const

const ENTRY_FIELD = /^TaskTemplate\.ContainerSpec\.(Mounts|Secrets|Configs)\[(\d+)\]\.(.+)$/

/** A mount, secret or config of a service, as the values of its fields by their paths. */
interface Entry {
  readonly list: string
  readonly values: Record<string, unknown>
}

/** @throws ApiError */
export async function readableChanges(
  api: SwarmApi,
  objects: readonly ObjectChangeJson[],
  sources: LocalSources,
): Promise<ObjectChangeJson[]> {
  const restated = await Promise.all(
    objects.map(async (object) => {
      const source = object.Kind === 'secret' ? sourceOfPart(sources, object.Name) : undefined
      if (source !== undefined)
        return {
          ...object,
          Kind: source.isFile ? 'file' : 'folder',
          Name: source.label,
          Fields: [],
        }
      const { lists = [], others = [] } = Object.groupBy(object.Fields, ({ Field }) =>
        ENTRY_FIELD.test(Field) ? 'lists' : 'others',
      )
      if (lists.length === 0) return object
      const current = specChanges({}, (await api.service(object.Name)).Spec)
      const changes = entryChanges(current, lists, sources)
      // Only the order, or a hidden value, has changed.
      return changes.length === 0 ? object : { ...object, Fields: [...changes, ...others] }
    }),
  )
  // A large archive has several parts.
  const groups = Map.groupBy(restated, (object, index) =>
    object.Kind === objects[index]?.Kind ? index : object.Name,
  )
  return [...groups.values()].flatMap((group) => group.slice(0, 1))
}

function sourceOfPart(sources: LocalSources, secret: string): LocalSource | undefined {
  return sources.get(secret.replace(/\.\d+$/, ''))
}

function entryChanges(
  current: readonly FieldChange[],
  changes: readonly FieldChange[],
  sources: LocalSources,
): FieldChange[] {
  const before = entriesOf(current, sources)
  const after = entriesOf([...current, ...changes], sources)
  return [...new Set([...before.keys(), ...after.keys()])].flatMap((Field): FieldChange[] => {
    const [old, next] = [before.get(Field), after.get(Field)]
    if (old !== undefined && next !== undefined) {
      const fields = specChanges(old.values, next.values)
      const [Before, After] = [summary(old, sources), summary(next, sources)]
      if (Before !== After) return [{ Field, Before, After }]
      return fields.map((change) =>
        /^(?:Secret|Config)ID$/.test(change.Field)
          ? { Field, ...NEW_CONTENT }
          : { ...change, Field: `${Field}.${change.Field}` },
      )
    }
    // The line for the mount already names the files.
    if (Field.startsWith('Files[')) return []
    return [{ Field, Before: old && summary(old, sources), After: next && summary(next, sources) }]
  })
}

/** Applies the changes in order, and names each entry by its target, as in `Mounts[/data]`. */
function entriesOf(changes: readonly FieldChange[], sources: LocalSources): Map<string, Entry> {
  const entries = new Map<string, Entry>()
  for (const { Field, After } of changes) {
    const [, list, index, path] = ENTRY_FIELD.exec(Field) ?? []
    if (list === undefined || path === undefined) continue
    const entry = entries.get(list + index) ?? { list, values: {} }
    entry.values[path] = After
    entries.set(list + index, entry)
  }
  const named = new Map<string, Entry>()
  for (const entry of entries.values()) {
    const { Target, 'File.Name': path = Target, SecretName } = entry.values
    if (typeof path !== 'string') continue
    const label = sourceOfPart(sources, String(SecretName))?.label
    const name = isArchivePart({ path }) ? `Files[${label ?? path}]` : `${entry.list}[${path}]`
    if (!named.has(name)) named.set(name, entry)
  }
  return named
}

function summary({ values }: Entry, sources: LocalSources): string {
  const { Type, Source, SecretName, ConfigName, ReadOnly } = values
  const archive = values[`VolumeOptions.Labels.${FILES_LABEL}`]
  const name = Source ?? SecretName ?? ConfigName ?? (archive === undefined ? Type : 'local files')
  const text = sources.get(String(Source ?? archive))?.label ?? String(name)
  return ReadOnly === true ? `${text} (read-only)` : text
}
