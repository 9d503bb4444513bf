/**
 * The faults of the planner that random worlds have found, and that have not been fixed. Each
 * scenario runs as a test that is expected to fail. A random world that fails in the same narrow
 * way is drawn again. Remove an entry together with its fault.
 */
import { AssertionError } from 'node:assert'
import { slotKey } from '../../../store/tables/tasks.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'
import { isTrying } from '../../standbys/pair-state.ts'
import { shouldRun } from '../../task-state.ts'
import { allows } from './room.ts'
import type { Scenario } from './scenario.ts'

interface KnownFault {
  readonly scenario: Scenario
  /** Whether this fault is the reason for a failure, given the state in which the world ended. */
  readonly explains: (error: Error, store: StoreView) => boolean
}

/** The titles describe the correct behaviour. */
export const KNOWN_FAULTS: Readonly<Record<string, KnownFault>> = {
  'a new leader leaves the tasks that new constraints exclude to the rolling update': {
    scenario: {
      events: [
        ['deploy', { name: 'web', replicas: 3 }],
        ['wait', 400],
        ['deploy', { name: 'web', replicas: 3, avoids: 'n2', volume: 'a' }],
      ],
    },
    explains: (error, store) =>
      missedActions(error).some((action) => {
        const task = store.get('tasks', idOf(action))
        const service = store.get('services', task?.serviceId ?? '')
        const node = store.get('nodes', task?.nodeId ?? '')
        if (task === undefined || service === undefined || node === undefined) return false
        const own = { ...service.spec, TaskTemplate: task.spec }
        return allows(own, node) && !allows(service.spec, node)
      }),
  },
  "a slot's volume record is brought up to date before its next task starts": {
    scenario: {
      sites: 'aabbc',
      lagMs: 4_000,
      seed: 878_012,
      events: [
        ['deploy', { name: 'db' }],
        ['wait', 12_000],
        [
          'deploy',
          { name: 'db', labels: ['skein.replicas-per-site=1'], avoids: 'n1', volume: 'b' },
        ],
        ['wait', 12_000],
        ['deploy', { name: 'db', volume: 'a' }],
      ],
    },
    explains: (error, store) =>
      missedActions(error).some((action) => {
        if (action.type !== 'update' && action.type !== 'create') return false
        if (action.table !== 'slotVolumes') return false
        const tasks = store.find('tasks', 'slot', slotKey(action.object)).filter(shouldRun)
        return tasks.length > 0 && !tasks.some(isTrying)
      }),
  },
}

/** Returns the work that an idle planner has missed, if that is what the error is about. */
function missedActions(error: Error): readonly Action[] {
  const isMissed = error instanceof AssertionError && error.message.includes('has missed work')
  return isMissed ? (error.actual as Action[]) : []
}

function idOf(action: Action): string {
  if (action.type === 'update') return action.object.id
  return action.type === 'desireTask' ? action.id : ''
}
