/** Finds the secrets that the labels for backups name. A name always means the current version. */
import { BACKUP_KEY_LABEL, BACKUP_REPOSITORY_LABEL } from './specs/backup-labels.ts'
import { unquoted } from './specs/job-schedule.ts'
import { STACK_LABEL, type Labels } from './specs/spec.ts'
import { SWARM_STATE } from './tables/backups.ts'
import type { Secret } from './tables/secrets.ts'
import type { StoreView } from './view.ts'

/** Returns the labels of a service, or those of the swarm for {@link SWARM_STATE}. */
export function backupLabelsOf(store: StoreView, serviceId: string): Labels | undefined {
  const owner = serviceId === SWARM_STATE ? store.cluster() : store.get('services', serviceId)
  return owner?.spec.Labels
}

/** A stack's service can name a secret as its stack file does, without the stack's prefix. */
export function findBackupSecret(
  store: StoreView,
  labels: Labels = {},
  label = BACKUP_REPOSITORY_LABEL,
): Secret | undefined {
  const { [label]: value, [STACK_LABEL]: stack } = labels
  if (value === undefined) return undefined
  const names = [...(stack === undefined ? [] : [`${stack}_${unquoted(value)}`]), unquoted(value)]
  return names.flatMap((name) => store.find('secrets', 'name', name))[0]
}

export function isUsedForBackups(store: StoreView, id: string, labels?: Labels): boolean {
  return [BACKUP_REPOSITORY_LABEL, BACKUP_KEY_LABEL].some((label) => {
    return findBackupSecret(store, labels, label)?.id === id
  })
}
