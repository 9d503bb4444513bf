/** A rotation replaces tasks, so it is refused as a whole if any service could not start them. */
import {
  currentVersion,
  earlierVersions,
  moveToCurrentVersions,
  switchVersion,
  switchVersions,
  usersOf,
  versionOf,
  withCurrentVersions,
  type FileChange,
} from '../../control/commands/file-rotation.ts'
import { assertRotationKeepsTarget } from '../../control/commands/rollback-target.ts'
import { contentOf, hasContent } from '../../control/commands/secret-commands.ts'
import { assertValidTemplates } from '../../control/commands/service-templates.ts'
import type { ApiRequest } from '../../http/request.ts'
import { findBackupSecret } from '../../store/backup-secrets.ts'
import { BACKUP_KEY_LABEL } from '../../store/specs/backup-labels.ts'
import { fileReferences, type FileReference } from '../../store/specs/file-references.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager } from '../access/manager.ts'
import { serviceAdmission } from '../admission/gates.ts'
import { checkRotatedSecret } from '../backups/backup-checks.ts'
import type { ApiComponents } from '../components.ts'

/**
 * Returns the warnings.
 * @throws NOT_FOUND, INVALID_ARGUMENT, FAILED_PRECONDITION, PERMISSION_DENIED
 */
export async function checkRotation(
  components: ApiComponents,
  request: ApiRequest,
  changes: readonly FileChange[],
): Promise<readonly string[]> {
  const { store } = requireManager(components)
  // Mistakes in the request are reported before their effects on services.
  switchVersions(store, changes)
  const warnings = changes.flatMap((change) => checkBackups(store, change))
  const admission = await serviceAdmission(components, request)
  for (const service of servicesToUpdate(store, changes)) {
    warnings.push(...checkService(store, service, changes))
    if (admission) warnings.push(...(await admission.admitStored(service.spec)).warnings)
  }
  return warnings
}

/** Checks the new content for the backups that use it, and returns warnings. */
export function checkBackups(store: StoreView, change: FileChange): string[] {
  const current = currentVersion(store, change)
  const content = targetContent(store, change)
  if (content === undefined || 'data' in current) return []
  const warnings = checkRotatedSecret(store, { ...current, [CONTENT]: content })
  const key = findBackupSecret(store, store.cluster()?.spec.Labels, BACKUP_KEY_LABEL)
  if (key?.id !== current.id || hasContent(current, content)) return [...warnings]
  return [
    ...warnings,
    "Keep the old backup key, because the earlier snapshots of the swarm's state need it",
  ]
}

function servicesToUpdate(store: StoreView, changes: readonly FileChange[]): Service[] {
  const switched = changes.filter(
    (change) => switchVersion(store, change, change.target).length > 0,
  )
  const affected = new Set(usersOf(store, switched).map(({ id }) => id))
  return usersOf(store, changes).filter(
    ({ id }) => affected.has(id) || moveToCurrentVersions(store, changes, id).length > 0,
  )
}

function checkService(
  store: StoreView,
  service: Service,
  changes: readonly FileChange[],
): string[] {
  const changeOf = ({ kind, name }: FileReference): FileChange | undefined =>
    changes.find((change) => change.table === `${kind}s` && change.name === name)
  const nextContent = (reference: FileReference): Uint8Array | undefined => {
    const change = changeOf(reference)
    return change && targetContent(store, change)
  }
  const spec = withCurrentVersions(store, service.spec)
  assertValidTemplates(store, spec, { service, nextContent })
  assertRotationKeepsTarget(store, service)
  const before = fileReferences(service.spec.TaskTemplate.ContainerSpec)
  return fileReferences(spec.TaskTemplate.ContainerSpec)
    .filter((use, index) => use.id !== before[index]?.id && changeOf(use) === undefined)
    .map(
      ({ kind, name }) => `Service ${spec.Name} also gets the current version of ${kind} ${name}`,
    )
}

/** Returns undefined if the target is the number of the current version. */
function targetContent(store: StoreView, change: FileChange): Uint8Array | undefined {
  const { target } = change
  if ('content' in target) return target.content
  const earlier = earlierVersions(store, change).find((file) => versionOf(file) === target.version)
  return earlier && contentOf(earlier)
}
