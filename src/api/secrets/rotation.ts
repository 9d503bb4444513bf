/** Carries out the rotation of secrets and configs for a request. */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import {
  currentVersion,
  earlierVersions,
  isInStack,
  moveToCurrentVersions,
  switchVersions,
  switchVersion,
  usersOf,
  versionOf,
} from '../../control/commands/file-rotation.ts'
import type { FileChange } from '../../control/commands/file-rotation.ts'
import { hasContent, nounOf, updateFile } from '../../control/commands/secret-commands.ts'
import type { FileSpec, FileTable, StoredFile } from '../../control/commands/secret-commands.ts'
import { isUsedForBackups } from '../../store/backup-secrets.ts'
import { requiredFormat } from '../../store/features.ts'
import { backupSchedule } from '../../store/specs/backup-labels.ts'
import type { Labels } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { requireWriter } from '../access/manager.ts'
import type { ApiRequest } from '../../http/request.ts'
import type { ApiComponents } from '../components.ts'
import { checkBackups, checkRotation } from './rotation-checks.ts'
import { isReplacedSinceDeployment, markDeployed } from '../../control/commands/deployed-version.ts'

/** Makes `secret create` and `config create` rotate an object that exists. It is not stored. */
const ROTATE_LABEL = 'skein.rotate'

interface VersionJson {
  /** The ID and number of the version that is now current. */
  readonly ID: string
  readonly Version: number
  /** The version that this request replaced. Absent if the content was already current. */
  readonly Previous?: { readonly Name: string; readonly Version: number } | undefined
}

interface OutcomeJson {
  /** Every service that uses a rotated object, and whether this request updated it. */
  readonly Services: readonly { readonly ID: string; readonly Updated: boolean }[]
  /** The scheduled backups that use a rotated secret. Absent if there are none. */
  readonly Backups?: { readonly Services: readonly string[]; readonly SwarmState: boolean }
  /** Violations of policy rules that only warn, and side effects of the rotation. */
  readonly Warnings?: readonly string[]
}

export interface RotationJson extends VersionJson, OutcomeJson {}

export interface JointRotationJson extends OutcomeJson {
  /** The secrets and then the configs, each in the order of the request. */
  readonly Versions: readonly VersionJson[]
}

export async function rotate(
  components: ApiComponents,
  request: ApiRequest,
  changes: readonly FileChange[],
): Promise<JointRotationJson> {
  const minimumFormat = requiredFormat('rotation')
  const { store, change } = requireWriter(components, request, { minimumFormat })
  const Warnings = await checkRotation(components, request, changes)
  const replaced = new Set(changes.map((file) => currentVersion(store, file).id))
  await change(() => switchVersions(store, changes))
  const updated = new Set<string>()
  for (const { id } of usersOf(store, changes)) {
    // A retried request first gets the results of its earlier transactions, which change nothing.
    while (moveToCurrentVersions(store, changes, id).length > 0) {
      await change(() => moveToCurrentVersions(store, changes, id))
      updated.add(id)
    }
  }
  const Versions = changes.map((file): VersionJson => {
    const current = currentVersion(store, file)
    const previous = earlierVersions(store, file).find(({ id }) => replaced.has(id))
    const Previous = previous && { Name: previous.spec.Name, Version: versionOf(previous) }
    return { ID: current.id, Version: versionOf(current), Previous }
  })
  return {
    Versions,
    Services: usersOf(store, changes).map(({ id }) => ({ ID: id, Updated: updated.has(id) })),
    ...backupsUsing(store, Versions),
    ...(Warnings.length > 0 && { Warnings }),
  }
}

/** Backups name their secrets in labels, so they get the current version without an update. */
function backupsUsing(
  store: StoreView,
  versions: readonly VersionJson[],
): Pick<OutcomeJson, 'Backups'> {
  const isUser = ({ Labels: labels }: { readonly Labels?: Labels } = {}): boolean =>
    backupSchedule(labels) !== undefined &&
    versions.some(({ ID }) => isUsedForBackups(store, ID, labels))
  const users = store.list('services').filter(({ spec }) => isUser(spec))
  const Services = users.map(({ spec }) => spec.Name).toSorted()
  const SwarmState = isUser(store.cluster()?.spec)
  return SwarmState || Services.length > 0 ? { Backups: { Services, SwarmState } } : {}
}

/**
 * Gives an object the content and labels from a deployment, and returns the ID of that version. No
 * service is updated, because the deployment does that together with its other changes.
 *
 * With `rotate=changed`, content is ignored if it has been replaced since the last deployment.
 * Otherwise a secret never returns to an earlier value, which may have been replaced after a leak.
 */
export async function deployContent(
  components: ApiComponents,
  request: ApiRequest,
  next: { table: FileTable; file: StoredFile; spec: FileSpec; content: Uint8Array },
): Promise<{ readonly ID: string; readonly Warnings: readonly string[] }> {
  const { table, file, spec, content } = next
  const minimumFormat = requiredFormat('rotation')
  const { store, change } = requireWriter(components, request, { minimumFormat })
  const name = { table, name: file.spec.Name }
  const isSuperseded =
    request.query.get('rotate') === 'changed'
      ? isReplacedSinceDeployment(store, name, content)
      : table === 'secrets' && isSupersededContent(store, next, { content, isWarned: false })
  const target = {
    id: identifierFrom(nounOf(table), request.requestId),
    content,
    isDeployment: true,
  }
  const isNew = !isSuperseded && !hasContent(currentVersion(store, name), content)
  const doubts = isNew ? checkBackups(store, { ...name, target }) : []
  if (!isSuperseded) {
    await change(() => {
      const actions = switchVersion(store, name, target)
      return actions.length > 0 ? actions : markDeployed(store, currentVersion(store, name))
    })
  }
  await change(() => {
    const { id, meta, spec: current } = currentVersion(store, name)
    if (isDeepStrictEqual(current.Labels, spec.Labels)) return []
    return updateFile(store, { table, id }, { version: meta.version, spec, content: undefined })
  })
  const warning =
    `The ${nounOf(table)} ${name.name} has been rotated since it had the given value, so that value is not ` +
    `used. To use it: skein ${nounOf(table)} rotate ${name.name} FILE`
  return { ID: currentVersion(store, name).id, Warnings: isSuperseded ? [warning] : doubts }
}

/**
 * Separates the label that asks for a rotation from the spec.
 * @throws INVALID_ARGUMENT
 */
export function takeRotateLabel(
  table: FileTable,
  spec: FileSpec,
): { readonly spec: FileSpec; readonly mayRotate: boolean } {
  const { [ROTATE_LABEL]: value, ...Labels } = spec.Labels ?? {}
  if (value === undefined) return { spec, mayRotate: false }
  const subject = `${nounOf(table)} ${spec.Name}: label ${ROTATE_LABEL}`
  if (isInStack(spec)) {
    const advice = `remove it, and use: skein ${nounOf(table)} rotate ${spec.Name} FILE`
    throw new SwarmError('INVALID_ARGUMENT', `${subject} does not work in a stack; ${advice}`)
  }
  const answer = value.trim().toLowerCase()
  if (!['', 'true', 'false'].includes(answer)) {
    throw new SwarmError('INVALID_ARGUMENT', `${subject} "${value}" is not "true" or "false"`)
  }
  return { spec: { ...spec, Labels }, mayRotate: answer !== 'false' }
}

/**
 * Whether an update repeats content that a rotation has replaced, as the deployment of an unchanged
 * stack file does. Old versions are removed in time, so a client that shows warnings may send any.
 */
export function isSupersededContent(
  store: StoreView,
  { table, file }: { readonly table: FileTable; readonly file: StoredFile },
  { content, isWarned }: { readonly content: Uint8Array; readonly isWarned: boolean },
): boolean {
  if (file.rotation?.name !== file.spec.Name || hasContent(file, content)) return false
  const earlier = earlierVersions(store, { table, name: file.spec.Name })
  return isWarned || earlier.some((version) => hasContent(version, content))
}
