/** Finds the secrets that the labels for backups name. A shared name means the current version. */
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

/**
 * Returns the names that a label can mean, best first. A stack's service can name a secret as its
 * stack file does, without the stack's prefix.
 */
export function backupSecretNames(labels: Labels = {}, label = BACKUP_REPOSITORY_LABEL): string[] {
  const { [label]: value, [STACK_LABEL]: stack } = labels
  if (value === undefined) return []
  return [...(stack === undefined ? [] : [`${stack}_${unquoted(value)}`]), unquoted(value)]
}

export function findBackupSecret(
  store: StoreView,
  labels?: Labels,
  label?: string,
): Secret | undefined {
  return backupSecretNames(labels, label).flatMap((name) => store.find('secrets', 'name', name))[0]
}

export function backupSecrets(store: StoreView, labels?: Labels): Secret[] {
  return [BACKUP_REPOSITORY_LABEL, BACKUP_KEY_LABEL].flatMap((label) => {
    return findBackupSecret(store, labels, label) ?? []
  })
}

export function isUsedForBackups(store: StoreView, id: string, labels?: Labels): boolean {
  return backupSecrets(store, labels).some((secret) => secret.id === id)
}
