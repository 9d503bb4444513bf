/** The flags of `swarm update` that schedule backups of the swarm's state. They set its labels. */
import { STATE_BACKUP_FLAGS } from '../../../store/specs/backup-labels.ts'
import type { ClusterSpec } from '../../../store/specs/cluster-spec.ts'
import type { Arguments } from '../../parser/arguments.ts'
import type { Flag } from '../../parser/command.ts'

export const BACKUP_FLAGS: readonly Flag[] = [
  {
    name: 'backup-schedule',
    kind: 'string',
    value: 'cron',
    help: 'Back up the swarm\'s state on this schedule, in UTC ("off" removes all backup settings)',
  },
  {
    name: 'backup-repository',
    kind: 'string',
    value: 'secret',
    help: 'Secret that describes the repository for these backups',
  },
  {
    name: 'backup-key',
    kind: 'string',
    value: 'secret',
    help: 'Secret with the key that encrypts these backups',
  },
  { name: 'backup-keep', kind: 'uint', help: 'Number of these backups to keep (default 30)' },
]

/** Returns the new labels, if the flags change any. */
export function applyBackupFlags(
  args: Arguments,
  { Labels: current = {} }: Partial<ClusterSpec>,
): Partial<ClusterSpec> {
  const changed = Object.entries(STATE_BACKUP_FLAGS).filter(([, flag]) => args.has(flag))
  if (changed.length === 0) return {}
  const isOff = args.text('backup-schedule') === 'off'
  const entries = [
    ...Object.entries(current),
    ...changed.map(([label, flag]) => [label, args.text(flag) ?? ''] as const),
  ]
  const kept = entries.filter(([label]) => !isOff || !Object.hasOwn(STATE_BACKUP_FLAGS, label))
  return { Labels: Object.fromEntries(kept) }
}
