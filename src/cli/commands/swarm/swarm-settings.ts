/** The flags for swarm-wide settings, shared by `swarm init` and `swarm update`. */
import { withoutUndefined } from '../../../base/without-undefined.ts'
import type { ClusterSpec } from '../../../store/specs/cluster-spec.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, type Flag } from '../../parser/command.ts'

export const SETTING_FLAGS: readonly Flag[] = [
  {
    name: 'task-history-limit',
    kind: 'uint',
    help: 'Number of finished tasks to keep for each replica (default 5)',
  },
  {
    name: 'dispatcher-heartbeat',
    kind: 'duration',
    help: 'Heartbeat period; a node is marked down after two periods of silence (default 5s)',
  },
  {
    name: 'snapshot-interval',
    kind: 'uint',
    help: 'Number of log entries between Raft snapshots',
  },
  {
    name: 'managers',
    kind: 'uint',
    help: 'Keep 3, 5 or 7 managers by promoting nodes labelled skein.manager=candidate (0 for off)',
  },
  {
    name: 'manager-timeout',
    kind: 'duration',
    help: 'How long a manager may be down before a candidate replaces it (default 1h)',
  },
  {
    name: 'offline',
    kind: 'boolean',
    help: 'Stop all nodes from asking registries and mirrors for images automatically',
  },
  {
    name: 'wait-for-volumes',
    kind: 'boolean',
    help: 'Make every service wait for its data instead of starting on an empty volume',
  },
  {
    name: 'max-snapshots',
    kind: 'uint',
    help: 'Ignored, for Docker compatibility (one old Raft snapshot is always kept)',
  },
  {
    name: 'cert-expiry',
    kind: 'duration',
    help: 'Ignored, for Docker compatibility (certificates are valid until the node is removed)',
  },
  {
    name: 'external-ca',
    kind: 'list',
    value: 'external-ca',
    help: "Not supported (node certificates are signed with the swarm's own root key)",
  },
]

/** Returns the sections of `current` that the flags change, with the changes applied. */
export function applySettingFlags(
  args: Arguments,
  current: Partial<ClusterSpec>,
): Partial<ClusterSpec> {
  if (args.has('external-ca')) {
    throw new CommandError(
      "--external-ca is not supported: only the swarm's own root key signs certificates",
    )
  }
  const number = (name: string, kind: 'uint' | 'duration'): number | undefined =>
    args.number(name, kind)
  if (number('manager-timeout', 'duration') === 0)
    throw new CommandError(
      '--manager-timeout must be positive; to replace no managers, use --managers 0',
    )
  if (args.has('manager-timeout') && !(number('managers', 'uint') ?? current.Managers))
    throw new CommandError('--manager-timeout has no effect without --managers')
  return withoutUndefined({
    Orchestration: mergeSection(current.Orchestration, {
      TaskHistoryRetentionLimit: number('task-history-limit', 'uint'),
    }),
    Dispatcher: mergeSection(current.Dispatcher, {
      HeartbeatPeriod: number('dispatcher-heartbeat', 'duration'),
    }),
    Raft: mergeSection(current.Raft, {
      SnapshotInterval: number('snapshot-interval', 'uint'),
      KeepOldSnapshots: number('max-snapshots', 'uint'),
    }),
    CAConfig: mergeSection(current.CAConfig, { NodeCertExpiry: number('cert-expiry', 'duration') }),
    Managers: number('managers', 'uint'),
    ManagerTimeout: number('manager-timeout', 'duration'),
    Offline: args.has('offline') ? args.flag('offline') : undefined,
    WaitForVolumes: args.has('wait-for-volumes') ? args.flag('wait-for-volumes') : undefined,
  })
}

/** Merges changes into one section of the settings. Returns undefined if there are no changes. */
function mergeSection(current: object | undefined, change: object): object | undefined {
  const changes = withoutUndefined(change)
  return Object.keys(changes).length === 0 ? undefined : { ...current, ...changes }
}
