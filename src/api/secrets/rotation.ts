/** Carries out the rotation of a secret or config for a request. */
import { isDeepStrictEqual } from 'node:util'
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import {
  currentVersion,
  earlierVersions,
  isInStack,
  moveToCurrentVersion,
  switchVersion,
  usersOf,
  versionOf,
} from '../../control/commands/file-rotation.ts'
import type { FileName, RotationTarget } from '../../control/commands/file-rotation.ts'
import { hasContent, nounOf, updateFile } from '../../control/commands/secret-commands.ts'
import type { FileSpec, FileTable, StoredFile } from '../../control/commands/secret-commands.ts'
import { requiredFormat } from '../../store/features.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import { serviceAdmission } from '../admission/gates.ts'
import { checkRotatedSecret } from '../backups/backup-checks.ts'
import type { ApiRequest } from '../../http/request.ts'
import type { ApiComponents } from '../components.ts'

/** Makes `secret create` and `config create` rotate an object that exists. It is not stored. */
const ROTATE_LABEL = 'skein.rotate'

export interface RotationJson {
  /** The ID and number of the version that is now current. */
  readonly ID: string
  readonly Version: number
  /** The version that this request replaced. Absent if the content was already current. */
  readonly Previous?: { readonly Name: string; readonly Version: number } | undefined
  /** Every service that uses the object, and whether this request updated it. */
  readonly Services: readonly { readonly ID: string; readonly Updated: boolean }[]
  /** Violations of policy rules that only warn. */
  readonly Warnings?: readonly string[]
}

export async function rotate(
  components: ApiComponents,
  request: ApiRequest,
  { file, target }: { readonly file: FileName; readonly target: RotationTarget },
): Promise<RotationJson> {
  const minimumFormat = requiredFormat('rotation')
  const { store, change } = requireWriter(components, request, { minimumFormat })
  const before = currentVersion(store, file)
  if ('content' in target && !('data' in before))
    checkRotatedSecret(store, { ...before, [CONTENT]: target.content })
  const Warnings = await admitUsers(components, request, { file, target })
  await change(() => switchVersion(store, file, target))
  const updated = new Set<string>()
  for (const { id } of usersOf(store, file)) {
    // A retried request first gets the results of its earlier transactions, which change nothing.
    while (moveToCurrentVersion(store, file, id).length > 0) {
      await change(() => moveToCurrentVersion(store, file, id))
      updated.add(id)
    }
  }
  const current = currentVersion(store, file)
  const previous = earlierVersions(store, file).find(({ id }) => id === before.id)
  return {
    ID: current.id,
    Version: versionOf(current),
    Previous: previous && { Name: previous.spec.Name, Version: versionOf(previous) },
    Services: usersOf(store, file).map(({ id }) => ({ ID: id, Updated: updated.has(id) })),
    ...(Warnings.length > 0 && { Warnings }),
  }
}

/**
 * Gives an object the content and labels from a bundle, and returns the ID of that version. No
 * service is updated, because the deployment does that together with its other changes. A secret
 * never returns to an earlier value this way, since the site may have replaced it after a leak.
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
    table === 'secrets' && isSupersededContent(store, next, { content, isWarned: false })
  const target = { id: identifierFrom(nounOf(table), request.requestId), content }
  if (!isSuperseded) await change(() => switchVersion(store, name, target))
  await change(() => {
    const { id, meta, spec: current } = currentVersion(store, name)
    if (isDeepStrictEqual(current.Labels, spec.Labels)) return []
    return updateFile(store, { table, id }, { version: meta.version, spec, content: undefined })
  })
  const warning =
    `The secret ${name.name} has been rotated since it had the given value, so that value is not ` +
    `used. To use it: skein secret rotate ${name.name} FILE`
  return { ID: currentVersion(store, name).id, Warnings: isSuperseded ? [warning] : [] }
}

/**
 * A rotation replaces tasks, so it is refused as a whole if the nodes would refuse any new task.
 * Returns the warnings. @throws PERMISSION_DENIED
 */
async function admitUsers(
  components: ApiComponents,
  request: ApiRequest,
  { file, target }: { readonly file: FileName; readonly target: RotationTarget },
): Promise<readonly string[]> {
  const { store } = requireManager(components)
  const admission = await serviceAdmission(components, request)
  if (admission === undefined) return []
  const isNewVersion = switchVersion(store, file, target).length > 0
  const warnings: string[] = []
  for (const { id, spec } of usersOf(store, file)) {
    if (!isNewVersion && moveToCurrentVersion(store, file, id).length === 0) continue
    warnings.push(...(await admission.admitStored(spec)).warnings)
  }
  return warnings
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
