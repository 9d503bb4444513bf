/** Flags by which `swarm init` and `swarm update` change the settings of the swarm. */
import { withoutUndefined } from '../../../base/without-undefined.ts'
import type { ClusterSpec } from '../../../store/specs/spec.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError } from '../../parser/command.ts'
import type { Flag } from '../../parser/command.ts'

/** The flags. */
export const SETTING_FLAGS: readonly Flag[] = [
  {
    name: 'task-history-limit',
    kind: 'uint',
    help: 'Ended tasks that are kept of each replica (default 5)',
  },
  {
    name: 'dispatcher-heartbeat',
    kind: 'duration',
    help: 'A node is down when nothing was heard of it for two of these periods (default 5s)',
  },
  {
    name: 'snapshot-interval',
    kind: 'uint',
    help: 'Number of log entries between Raft snapshots',
  },
  {
    name: 'max-snapshots',
    kind: 'uint',
    help: 'Accepted for docker: one old Raft snapshot is kept',
  },
  {
    name: 'cert-expiry',
    kind: 'duration',
    help: 'Accepted for docker: certificates are valid until their node is removed',
  },
  {
    name: 'external-ca',
    kind: 'list',
    value: 'external-ca',
    help: "Refused: nodes are certified by the swarm's own root key",
  },
]

/** `before` with what the flags change. @throws CommandError */
export function changedSettings(
  given: Arguments,
  before: Partial<ClusterSpec>,
): Partial<ClusterSpec> {
  if (given.has('external-ca')) {
    throw new CommandError("--external-ca: nodes are certified by the swarm's own root key only")
  }
  const number = (name: string, kind: 'uint' | 'duration'): number | undefined =>
    given.number(name, kind)
  return withoutUndefined({
    Orchestration: part(before.Orchestration, {
      TaskHistoryRetentionLimit: number('task-history-limit', 'uint'),
    }),
    Dispatcher: part(before.Dispatcher, {
      HeartbeatPeriod: number('dispatcher-heartbeat', 'duration'),
    }),
    Raft: part(before.Raft, {
      SnapshotInterval: number('snapshot-interval', 'uint'),
      KeepOldSnapshots: number('max-snapshots', 'uint'),
    }),
    CAConfig: part(before.CAConfig, { NodeCertExpiry: number('cert-expiry', 'duration') }),
  })
}

/** A part of the settings with its changes; undefined when there are none. */
function part(before: object | undefined, change: object): object | undefined {
  const changes = withoutUndefined(change)
  return Object.keys(changes).length === 0 ? undefined : { ...before, ...changes }
}
