/**
 * User commands on secrets and configs, as pure functions from the store to the actions to propose.
 * Both are small files for containers, so "file" in this module means a secret or a config. Both
 * are immutable except for their labels. Errors use Docker's messages. The behaviour follows
 * SwarmKit's `manager/controlapi/{secret,config}.go`.
 */
import { SwarmError, invalidArgument } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { isUsedForBackups } from '../../store/backup-secrets.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import type { SecretSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Config } from '../../store/tables/configs.ts'
import type { FileRotation } from '../../store/tables/file-rotation.ts'
import { CONTENT, type Secret } from '../../store/tables/secrets.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { assertSpecSize, updateAction } from '../model/entry-size.ts'
import { unfinishedUpdates, describeUpdate } from '../state/unfinished-updates.ts'
import { NAME_RULES } from '../../store/specs/object-names.ts'

export type FileTable = 'secrets' | 'configs'

/** The spec of a secret or config. */
export type FileSpec = SecretSpec

export type StoredFile = Secret | Config

interface NewFile {
  readonly id: string
  readonly spec: FileSpec
  readonly content: Uint8Array
  readonly rotation?: FileRotation | undefined
}

/** The user-facing noun and the exclusive size limit for each table. */
export const FILE_KINDS = {
  /** @limit services Secret. It must be smaller than this. */
  secrets: { noun: 'secret', maxBytes: 500 * 1024 },
  /** @limit services Config. It must be smaller than this. */
  configs: { noun: 'config', maxBytes: 1_000 * 1024 },
} as const

export function nounOf(table: FileTable): 'secret' | 'config' {
  return FILE_KINDS[table].noun
}

/**
 * Creates a secret or config.
 * @throws ALREADY_EXISTS, INVALID_ARGUMENT, UNIMPLEMENTED
 */
export function createFile(store: StoreView, table: FileTable, request: NewFile): Action[] {
  const { id, spec } = request
  const action = newFile(table, request)
  const exists = store.get(table, id) !== undefined
  if (!exists && store.find(table, 'name', spec.Name).length > 0) {
    throw new SwarmError('ALREADY_EXISTS', `${nounOf(table)} ${spec.Name} already exists`)
  }
  return [action]
}

/** Like {@link createFile}, but does not check whether the name is free. */
export function newFile(table: FileTable, { id, spec, content, rotation }: NewFile): Action {
  const { noun, maxBytes } = FILE_KINDS[table]
  assertValidName(spec.Name)
  assertValidTemplating(noun, spec)
  if (content.length === 0 || content.length >= maxBytes) {
    const rule = `data must be larger than 0 and less than ${maxBytes} bytes`
    throw invalidArgument(`${noun} ${rule}`)
  }
  assertSpecSize(`${noun} ${spec.Name}`, spec)
  const common = { id, spec, ...withoutUndefined({ rotation }) }
  if (table === 'configs') return { type: 'create', table, object: { ...common, data: content } }
  // The content is sealed when the action is proposed.
  const object = { ...common, keyId: '', box: new Uint8Array(), [CONTENT]: content }
  return { type: 'create', table, object }
}

/** A request to update a secret or config. */
interface FileUpdate {
  /** The version that the caller read. */
  readonly version: number
  readonly spec: FileSpec
  /** Undefined leaves the content unchanged. */
  readonly content: Uint8Array | undefined
}

/**
 * Replaces the labels of a secret or config.
 * @throws NOT_FOUND, or INVALID_ARGUMENT for any other change
 */
export function updateFile(
  store: StoreView,
  { table, id }: { readonly table: FileTable; readonly id: string },
  { version, spec, content }: FileUpdate,
): Action[] {
  const file = store.get(table, id)
  if (file === undefined) throw new SwarmError('NOT_FOUND', `${nounOf(table)} ${id} not found`)
  const { Name, Templating } = file.spec
  const isUnchangedExceptLabels =
    spec.Name === Name &&
    (spec.Templating === undefined || spec.Templating.Name === Templating?.Name) &&
    (content === undefined || hasContent(file, content))
  if (!isUnchangedExceptLabels) throw invalidArgument('only updates to Labels are allowed')
  if (file.meta.version !== version) {
    throw new SwarmError('OUT_OF_SEQUENCE', 'update out of sequence')
  }
  const { Labels: _labels, ...rest } = file.spec
  const next = { ...rest, ...(spec.Labels === undefined ? {} : { Labels: spec.Labels }) }
  assertSpecSize(`${nounOf(table)} ${Name}`, next)
  return [rewriteFile({ ...file, spec: next })]
}

export function rewriteFile(file: StoredFile): Action {
  return 'data' in file ? updateAction('configs', file) : updateAction('secrets', file)
}

/** Returns undefined for a secret that this node cannot decrypt. */
export function contentOf(file: StoredFile): Uint8Array | undefined {
  return 'data' in file ? file.data : file[CONTENT]
}

export function hasContent(file: StoredFile, content: Uint8Array): boolean {
  const stored = contentOf(file)
  return stored !== undefined && Buffer.compare(stored, content) === 0
}

/**
 * Removes a secret or config.
 * @throws INVALID_ARGUMENT listing the services that use it
 */
export function removeFile(store: StoreView, table: FileTable, file: StoredFile): Action[] {
  const uses = ({ ContainerSpec }: TaskSpec): boolean =>
    fileReferences(ContainerSpec).some(({ id }) => id === file.id)
  const users = store
    .list('services')
    .filter(({ spec }) => uses(spec.TaskTemplate) || isUsedForBackups(store, file.id, spec.Labels))
    .map(({ spec }) => spec.Name)
    .toSorted()
  if (users.length > 0) {
    const services = users.length === 1 ? 'service' : 'services'
    const usage = `is in use by the following ${services}: ${users.join(', ')}`
    throw invalidArgument(`${nounOf(table)} '${file.spec.Name}' ${usage}`)
  }
  if (isUsedForBackups(store, file.id, store.cluster()?.spec.Labels)) {
    const message = `secret '${file.spec.Name}' is in use by the backups of the swarm's state`
    throw invalidArgument(message)
  }
  const update = unfinishedUpdates(store).find(({ templates }) => templates.some(uses))
  if (update !== undefined) {
    const message = `${nounOf(table)} '${file.spec.Name}' is in use by ${describeUpdate(update)}`
    throw invalidArgument(message)
  }
  return [{ type: 'remove', table, id: file.id, version: file.meta.version }]
}

function assertValidName(name: string): void {
  if (name === '') throw invalidArgument('name must be provided')
  const { pattern, lengthMax } = NAME_RULES.secrets
  if (name.length <= lengthMax && pattern.test(name)) return
  const rule =
    `only ${lengthMax} [a-zA-Z0-9-_.] characters allowed, ` +
    'and the start and end character must be [a-zA-Z0-9]'
  throw invalidArgument(`invalid name, ${rule}`)
}

/** Rejects unsupported template drivers and options. */
function assertValidTemplating(noun: string, { Name, Templating }: FileSpec): void {
  const driver = Templating?.Name ?? ''
  if (driver !== '' && driver !== 'golang') {
    const message = `${noun} ${Name}: unknown template driver "${driver}"; use "golang"`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  if (Object.keys(Templating?.Options ?? {}).length === 0) return
  throw new SwarmError('UNIMPLEMENTED', `${noun} ${Name}: template drivers take no options`)
}
