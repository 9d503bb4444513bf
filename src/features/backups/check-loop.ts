/** Connects the schedule of checks to this node's repositories. */
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { LoopBody } from '../../store/loops/loop.ts'
import { BackupRunner, type RunComponents } from './backup-run.ts'
import { CheckSchedule, type CheckComponents } from './check-schedule.ts'
import { checkRepository } from './repository-check.ts'

export async function openChecks(
  components: RunComponents,
  member: SwarmMember,
  signal: AbortSignal,
): Promise<LoopBody> {
  const { store, nodeId, proposer, loops } = member
  const { paths, lockRecords } = components
  const runner = new BackupRunner(components, member)
  const repositories: Pick<CheckComponents, 'isLocal' | 'check'> = {
    isLocal(backup) {
      try {
        return runner.settings(backup).location.type === 'directory'
      } catch (error) {
        // The check then fails for the same reason, and reports it.
        if (error instanceof SwarmError) return true
        throw error
      }
    },
    async check(backup, request) {
      const { repository } = await runner.open(backup, signal)
      return await checkRepository(repository, { ...request, scratch: paths.checkCache })
    },
  }
  const schedule = await CheckSchedule.open(
    { ...components, ...repositories, store, nodeId, proposer, loops, signal },
    join(paths.dataDirectory, 'swarm', 'backup-checks.json'),
  )
  return {
    async pass() {
      await (await lockRecords.peek())?.saveAges()
      return await schedule.pass()
    },
    stop: () => schedule.stop(),
  }
}
