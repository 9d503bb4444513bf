/**
 * Finds the scheduled backups that have failed or are overdue. Their deadlines are in the store, so
 * this needs neither the node that should have made them nor a leader.
 */
import { wallTimeText } from '../../base/clock.ts'
import { formatVolumes } from '../../control/model/task-volumes.ts'
import { SWARM_STATE, type Backup } from '../../store/tables/backups.ts'
import type { StoreView } from '../../store/view.ts'
import type { TracedProblem } from '../../api/problems/traced-problems.ts'
import { checkProblems } from './check-problems.ts'

/** A snapshot from further in the future than this shows that a clock is wrong. */
const CLOCK_SKEW_MS_MAX = 3_600_000

type Finding = Pick<TracedProblem, 'Kind' | 'Reason' | 'Advice' | 'dependsOn'>

/** A node that makes backups passes `current`, because it may know more than its replica. */
export function backupProblems(
  store: StoreView,
  nowMs: number,
  current = store.list('backups').filter(({ isStandby }) => isStandby !== true),
): TracedProblem[] {
  const byService = Map.groupBy(current, ({ serviceId }) => serviceId)
  const ofBackups = [...byService].flatMap(([id, backups]) => {
    const name = id === SWARM_STATE ? 'swarm state' : store.get('services', id)?.spec.Name
    if (name === undefined) return []
    return backups
      .toSorted((a, b) => a.slot - b.slot)
      .flatMap((backup) => examine(store, backup, nowMs) ?? [])
      .map((finding) => ({ ...finding, SubjectID: id, Subject: name, State: 'at risk' }))
  })
  return [...ofBackups, ...checkProblems(store)]
}

function examine(store: StoreView, backup: Backup, nowMs: number): Finding | undefined {
  const { dueMs, overdueMs, last, error } = backup.status
  const node = store.get('nodes', backup.nodeId)
  const hostname = node?.description.hostname ?? backup.nodeId
  const data =
    backup.serviceId === SWARM_STATE ? "the swarm's state" : formatVolumes(backup.volumes)
  const subject = `the backup of ${data} on ${hostname}`
  const newest = last ? `the last snapshot is from ${timeText(last.takenMs)}` : 'it has no snapshot'
  if (error) {
    const Advice = 'fix the cause; the backup is retried automatically'
    return { Kind: 'backup-failing', Reason: `${subject} failed: ${error}; ${newest}`, Advice }
  }
  const Kind = 'backup-overdue'
  if (last && last.takenMs > nowMs + CLOCK_SKEW_MS_MAX) {
    const Reason = `${subject} cannot be checked, because ${newest}, which is in the future`
    return { Kind, Reason, Advice: `set the clocks of ${hostname} and of the managers` }
  }
  const isDown = node?.status.state !== 'ready'
  if (nowMs < (isDown ? dueMs : overdueMs)) return undefined
  const cause = isDown ? 'the node is down' : 'the node has not reported it'
  return {
    Kind,
    Reason: `${subject} was due at ${timeText(dueMs)}, but ${cause}; ${newest}`,
    Advice: isDown
      ? `bring ${hostname} back; it then makes up the backup`
      : `check the clock and the daemon's log on ${hostname}; a large upload may still be running`,
    dependsOn: [backup.nodeId],
  }
}

function timeText(timeMs: number): string {
  return wallTimeText(timeMs).replace(/T(\d+:\d+).*/, ' $1 UTC')
}
