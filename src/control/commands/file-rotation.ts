/**
 * Rotates secrets and configs. One transaction gives their names to new versions, and one more for
 * each service updates it to all of them. Each step is derived from the store, so an interrupted
 * rotation continues when it is repeated. Tasks and previous specs refer to a version by its ID, so
 * restarts and rollbacks still get the old content.
 */
import { SwarmError, invalidArgument } from '../../base/errors.ts'
import { backupSecrets } from '../../store/backup-secrets.ts'
import { withFileIds } from '../../store/specs/file-references.ts'
import { STACK_LABEL, type ContainerSpec, type ServiceSpec } from '../../store/specs/spec.ts'
import { versionName, type FileRotation } from '../../store/tables/file-rotation.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { updateAction } from '../model/entry-size.ts'
import { isFallback } from '../state/late-slots.ts'
import { shouldRun } from '../model/task-state.ts'
import { hasContent, newFile, nounOf, rewriteFile } from './secret-commands.ts'
import type { FileSpec, FileTable, StoredFile } from './secret-commands.ts'
import { features } from '../../store/features.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { updateFields } from './canary-commands.ts'

/** Maximum number of old versions that one rotation removes. The next one removes more. */
const REMOVALS_MAX = 50

/**
 * Maximum number of secrets and configs in one rotation, which must fit in one transaction.
 * @limit services Secrets and configs in one rotation.
 */
const FILES_MAX = 32

/** A secret or config, by the name that its versions share. */
export interface FileName {
  readonly table: FileTable
  readonly name: string
}

/** New content with the ID that it gets, or the number of a version that has been kept. */
export type RotationTarget =
  | {
      readonly id: string
      readonly content: Uint8Array
      readonly labels?: FileSpec['Labels']
      readonly isDeployment?: boolean
    }
  | { readonly version: number }

export interface FileChange extends FileName {
  readonly target: RotationTarget
}

/** @throws NOT_FOUND, or INVALID_ARGUMENT if the name is that of an earlier version */
export function currentVersion(store: StoreView, { table, name }: FileName): StoredFile {
  const [file] = store.find(table, 'name', name)
  if (file === undefined) throw new SwarmError('NOT_FOUND', `${nounOf(table)} ${name} not found`)
  const shared = file.rotation?.name ?? name
  if (shared === name) return file
  throw invalidArgument(`${nounOf(table)} ${name} is an earlier version; rotate ${shared} instead`)
}

/** Returns the versions other than the current one, oldest first. */
export function earlierVersions(store: StoreView, { table, name }: FileName): StoredFile[] {
  return store
    .list(table)
    .filter(({ spec, rotation }) => rotation?.name === name && spec.Name !== name)
    .toSorted((a, b) => versionOf(a) - versionOf(b))
}

export function versionOf({ rotation }: StoredFile): number {
  return rotation?.version ?? 1
}

/** Like {@link switchVersion}, for several secrets and configs in one transaction. */
export function switchVersions(store: StoreView, changes: readonly FileChange[]): Action[] {
  if (changes.length === 0 || changes.length > FILES_MAX) {
    throw invalidArgument(`a rotation must have between 1 and ${FILES_MAX} secrets and configs`)
  }
  const names = changes.map(({ table, name }) => `${nounOf(table)} ${name}`)
  const repeated = names.find((name, index) => names.indexOf(name) < index)
  if (repeated !== undefined) throw invalidArgument(`${repeated} is given more than once`)
  const actions = changes.flatMap((change) => switchVersion(store, change, change.target))
  const postponed = new Set(actions.filter(({ type }) => type === 'remove').slice(REMOVALS_MAX))
  return actions.filter((action) => !postponed.has(action))
}

/**
 * Makes `target` the current version. Returns no actions if it already is. Content that matches an
 * earlier version brings that version back, so tasks that still have it keep running.
 * @throws NOT_FOUND, INVALID_ARGUMENT, ALREADY_EXISTS
 */
export function switchVersion(store: StoreView, file: FileName, target: RotationTarget): Action[] {
  const { table, name } = file
  const current = currentVersion(store, file)
  const earlier = earlierVersions(store, file)
  const matches = (other: StoredFile): boolean =>
    'version' in target ? versionOf(other) === target.version : hasContent(other, target.content)
  if (matches(current)) return []
  const lastVersion = Math.max(versionOf(current), ...earlier.map(versionOf))
  const first = earlier.length > 0 ? lastVersion + 1 : 1
  const { deployed, ...rotation } = current.rotation ?? { name, version: first, deployed: first }
  const rotationTo = (version: number): FileRotation => {
    const isDeployment = 'content' in target && target.isDeployment === true
    // A deployment that adopts a secret adds the stack's label only afterwards.
    const isTracked = features(store).deployedVersions && (isDeployment || isInStack(current.spec))
    if (!isTracked) return { name, version }
    return { name, version, ...withoutUndefined({ deployed: isDeployment ? version : deployed }) }
  }
  // If a user has taken the version's name, its ID serves instead.
  const isTaken = store.find(table, 'name', versionName(rotation)).length > 0
  const Name = isTaken ? current.id : versionName(rotation)
  const retired = { ...current, rotation, spec: { ...current.spec, Name } }
  const labels = { ...current.spec.Labels, ...('labels' in target && target.labels) }
  const spec = { ...current.spec, Labels: labels }
  const revived = earlier.find(matches)
  const obsolete = obsoleteVersions(store, earlier).filter(
    (other) => other !== revived && versionOf(other) !== deployed,
  )
  const actions: Action[] = [
    rewriteFile(retired),
    ...obsolete.map(({ id, meta }): Action => ({
      type: 'remove',
      table,
      id,
      version: meta.version,
    })),
  ]
  if (revived !== undefined)
    return [...actions, rewriteFile({ ...revived, spec, rotation: rotationTo(versionOf(revived)) })]
  if ('version' in target) {
    const kept = [...earlier, current].map(versionOf).join(', ')
    const message = `${nounOf(table)} ${name} has no version ${target.version}; it has: ${kept}`
    throw new SwarmError('NOT_FOUND', message)
  }
  const next = rotationTo(Math.max(lastVersion, rotation.version) + 1)
  return [...actions, newFile(table, { ...target, spec, rotation: next })]
}

/**
 * Returns the versions that no task, service or rollback needs. A stack's first version is kept as
 * well, because its stack file probably still has that content.
 */
function obsoleteVersions(store: StoreView, earlier: readonly StoredFile[]): StoredFile[] {
  const specs = store
    .list('services')
    .flatMap(({ spec, previousSpec = spec }) => [spec, previousSpec])
  const deployed = new Set(store.list('deploymentData').flatMap(({ fileIds }) => fileIds))
  const used = usedFileIds(store, specs).union(deployed)
  return earlier
    .filter((file) => !used.has(file.id) && !(versionOf(file) === 1 && isInStack(file.spec)))
    .slice(0, REMOVALS_MAX)
}

/** Returns the secrets and configs that `specs`, unfinished tasks or backups use. */
export function usedFileIds(store: StoreView, specs: readonly ServiceSpec[]): Set<string> {
  const tasks = store
    .list('tasks')
    .filter((task) => shouldRun(task) || isFallback(task) || !isTerminal(task.status.state))
  const templates = [
    ...specs.map(({ TaskTemplate }) => TaskTemplate),
    ...tasks.map(({ spec }) => spec),
  ]
  const owners = [store.cluster()?.spec, ...specs]
  return new Set([
    ...templates.flatMap(({ ContainerSpec: { Secrets, Configs } }) => [
      ...(Secrets ?? []).map(({ SecretID }) => SecretID),
      ...(Configs ?? []).map(({ ConfigID }) => ConfigID),
    ]),
    ...owners.flatMap((owner) => backupSecrets(store, owner?.Labels)).map(({ id }) => id),
  ])
}

export function isInStack({ Labels }: FileSpec): boolean {
  return Labels?.[STACK_LABEL] !== undefined
}

/** Returns the services that use any version under a shared name, in order of their names. */
export function usersOf(store: StoreView, files: readonly FileName[]): Service[] {
  return store
    .list('services')
    .filter(({ spec }) =>
      files.some((file) => referencedIds(spec.TaskTemplate.ContainerSpec, file).length > 0),
    )
    .toSorted((a, b) => (a.spec.Name < b.spec.Name ? -1 : 1))
}

/**
 * Updates a service that uses an earlier version of one of `files`. It gets the current versions of
 * its other secrets and configs too: after the rollback of a certificate, the new key would
 * otherwise be paired with the old certificate. Unlike other updates, this does not run a job.
 */
export function moveToCurrentVersions(
  store: StoreView,
  files: readonly FileName[],
  serviceId: string,
): Action[] {
  const service = store.get('services', serviceId)
  if (service === undefined) return []
  const spec = withCurrentVersions(store, service.spec)
  const idsIn = ({ TaskTemplate }: ServiceSpec): string =>
    files.flatMap((file) => referencedIds(TaskTemplate.ContainerSpec, file)).join()
  if (idsIn(spec) === idsIn(service.spec)) return []
  const { updateStatus: _status, canary: _canary, ...rest } = service
  const kept = updateFields(store, service, spec)
  return [updateAction('services', { ...rest, ...kept, spec, updatedFrom: service.specVersion })]
}

/** A reference that names a version, such as `site.v1`, stays as it is. */
export function withCurrentVersions(store: StoreView, spec: ServiceSpec): ServiceSpec {
  const container = withFileIds(spec.TaskTemplate.ContainerSpec, ({ kind, id, name }) => {
    const shared = store.get(`${kind}s`, id)?.rotation?.name ?? name
    return shared === name ? (store.find(`${kind}s`, 'name', name)[0]?.id ?? id) : id
  })
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: container } }
}

function referencedIds({ Secrets, Configs }: ContainerSpec, { table, name }: FileName): string[] {
  return table === 'secrets'
    ? (Secrets ?? []).filter((use) => use.SecretName === name).map((use) => use.SecretID)
    : (Configs ?? []).filter((use) => use.ConfigName === name).map((use) => use.ConfigID)
}
