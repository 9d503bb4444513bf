/** The entry points of scheduled backups (docs/internals/backups.md). */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Snapshots } from './interfaces.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { AssignmentLoop } from './assignment-loop.ts'
import { BackupRunner, grantedContent, type RunComponents } from './backup-run.ts'
import { BackupSchedule } from './backup-schedule.ts'
import { SnapshotReader } from './snapshot-reader.ts'

export function openSnapshots(
  components: RunComponents,
  currentMember: () => SwarmMember | undefined,
): Snapshots {
  const reader = new SnapshotReader({ ...components, ...components.paths })
  return {
    list: (request) => reader.list(request),
    restore: (...request) => reader.restore(...request),
    readState: (...request) => reader.readState(...request),
    grantedContent(secret) {
      const member = currentMember()
      return member && grantedContent(member, secret)
    },
  }
}

export async function openMemberBackups(
  components: RunComponents,
  member: SwarmMember,
): Promise<AsyncDisposable> {
  const { staging, dataDirectory } = components.paths
  const { nodeId, store, proposer } = member
  await rm(staging, { recursive: true, force: true })
  const runner = new BackupRunner(components, member)
  await using running = new AsyncDisposableStack()
  running.use(
    await BackupSchedule.open(
      { ...components, nodeId, store, proposer, run: (...request) => runner.run(...request) },
      join(dataDirectory, 'swarm', 'backups.json'),
    ),
  )
  running.use(new AssignmentLoop({ ...components, member }))
  return running.move()
}
