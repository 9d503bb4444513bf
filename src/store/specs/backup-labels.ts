/** The labels that schedule backups of a service's volumes, or of the swarm's state. */
import { SCHEDULE_OFF, cronExpression, cronLabel, unquoted } from './job-schedule.ts'
import type { Labels } from './spec.ts'

/** A cron expression, in UTC. */
export const BACKUP_LABEL = 'skein.backup'
/** Names the secret that describes the repository (`formats/restic-settings.ts`). */
export const BACKUP_REPOSITORY_LABEL = 'skein.backup.repository'
/** The number of snapshots to keep. */
const BACKUP_KEEP_LABEL = 'skein.backup.keep'
/** Names the secret that encrypts the swarm's state. Only the swarm has this label. */
export const BACKUP_KEY_LABEL = 'skein.backup.key'

/** The flag of `swarm update` that sets each of the swarm's labels. */
export const STATE_BACKUP_FLAGS: Labels = {
  [BACKUP_LABEL]: 'backup-schedule',
  [BACKUP_REPOSITORY_LABEL]: 'backup-repository',
  [BACKUP_KEY_LABEL]: 'backup-key',
  [BACKUP_KEEP_LABEL]: 'backup-keep',
}

const KEEP_DEFAULT = 30

/** Each label of a service, a test of its value, and a description of the values that pass. */
export const BACKUP_LABELS = [
  cronLabel(BACKUP_LABEL, "Backs up the service's volumes with restic at these times (UTC)."),
  {
    label: BACKUP_REPOSITORY_LABEL,
    effect: 'Names the secret that describes the repository for the backups.',
    accepts: (value: string) => /^[a-zA-Z0-9][\w.-]{0,63}$/.test(unquoted(value)),
    expected: 'the name of a secret',
  },
  {
    label: BACKUP_KEEP_LABEL,
    effect: `Sets how many snapshots of each volume are kept (default ${KEEP_DEFAULT}).`,
    accepts: (value: string) => parseKeep(value) !== undefined,
    expected: 'a number of snapshots from 1 to 9999',
  },
] as const

/** Returns the cron expression, or undefined if there are no scheduled backups. */
export function backupSchedule(labels: Labels | undefined): string | undefined {
  const value = labels?.[BACKUP_LABEL]
  const expression = value === undefined ? undefined : cronExpression(value)
  return expression === SCHEDULE_OFF ? undefined : expression
}

export function snapshotsToKeep(labels: Labels | undefined): number {
  return parseKeep(labels?.[BACKUP_KEEP_LABEL] ?? '') ?? KEEP_DEFAULT
}

/** Whether `labels` and `before` differ in any label for backups. */
export function changesBackups(labels: Labels = {}, before: Labels = {}): boolean {
  return Object.keys(STATE_BACKUP_FLAGS).some((label) => labels[label] !== before[label])
}

function parseKeep(value: string): number | undefined {
  return /^[1-9]\d{0,3}$/.test(unquoted(value)) ? Number(unquoted(value)) : undefined
}
