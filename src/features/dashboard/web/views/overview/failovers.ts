/** Finds the failovers that the overview shows. */
import { byName, nameList } from '../../../../../base/wording.ts'
import type { TimelineEntryJson } from '../../../../timeline/api-types.ts'
import { slotKey, taskName } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import type { Activity } from './activity.ts'

export const FAILOVER_KINDS = 'standby-takeover,volume-failover'

/**
 * Returns a value that changes when a service with data fails over. It is empty if nothing suggests
 * that one has, in which case the timeline need not be read from every node.
 */
export function failoverSigns({ status }: SwarmState): string {
  const problems = status.Problems.filter(({ Kind }) => /^(?:standby|volume)-/.test(Kind))
  return [
    ...(status.Standbys ?? []).map(({ Name, Primary, State }) => `${Name} ${Primary} ${State}`),
    ...problems.map(({ Kind, SubjectID }) => `${Kind} ${SubjectID}`),
  ].join()
}

/** Returns the newest first. */
export function recentFailovers(
  swarm: SwarmState,
  entries: readonly TimelineEntryJson[],
): Activity[] {
  const unplanned = entries.filter(({ Severity }) => Severity !== 'info')
  const recorded = unplanned.map(({ ID, Time, LastAt, SubjectID, Subject, Message }): Activity => ({
    key: ID,
    time: LastAt ?? Time,
    tone: 'warning',
    icon: 'service',
    subject: `service ${Subject}`,
    path: swarm.services.has(SubjectID) ? ['services', Subject] : undefined,
    text: `: ${Message}`,
  }))
  return [...recorded, ...movedTasks(swarm)].toSorted(
    (a, b) => Date.parse(b.time) - Date.parse(a.time),
  )
}

/** The timeline has no entries for replicas without data, so their tasks are compared instead. */
function movedTasks(swarm: SwarmState): Activity[] {
  const moves = [...Map.groupBy(swarm.tasks.values(), slotKey).values()].flatMap((tasks) => {
    const newest = tasks.toSorted((a, b) => Date.parse(b.CreatedAt) - Date.parse(a.CreatedAt))
    const [task, previous] = newest
    const from = swarm.nodes.get(previous?.NodeID ?? '')
    const to = swarm.nodes.get(task?.NodeID ?? '')
    // A task that an update had replaced would have stopped before its node went down.
    const wasLost = previous?.State === 'running' || previous?.State === 'orphaned'
    const hasMoved = wasLost && from?.State === 'down' && to?.State === 'ready'
    return hasMoved && task?.State === 'running' ? [{ task, from, to }] : []
  })
  return [...Map.groupBy(moves, ({ from }) => from)].map(([{ ID, Name }, own]) => {
    const names = own.map(({ task }) => taskName(task, swarm)).toSorted(byName)
    const targets = [...new Set(own.map(({ to }) => to.Name))].toSorted(byName)
    return {
      key: ID,
      time: own.map(({ task }) => task.Timestamp).reduce((a, b) => (a > b ? a : b)),
      tone: 'warning',
      icon: 'node',
      subject: `node ${Name}`,
      path: ['nodes', ID],
      text: ` was lost, so ${nameList(names)} moved to ${nameList(targets)}`,
    }
  })
}
