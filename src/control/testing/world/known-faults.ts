/**
 * The faults of the planner that random worlds have found, and that have not been fixed. Each
 * scenario runs as a test that is expected to fail. A random world that fails in the same narrow
 * way is drawn again. Remove an entry together with its fault.
 */
import { AssertionError } from 'node:assert'
import { isDeepStrictEqual } from 'node:util'
import { slotKey } from '../../../store/tables/tasks.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'
import { isTrying } from '../../standbys/pair-state.ts'
import { shouldRun } from '../../task-state.ts'
import { allows, recordOf } from './eligible-nodes.ts'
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
    explains(error, store) {
      const actions = missedActions(error)
      const evictions = actions.filter((action) => isEarlyEviction(store, action))
      const slots = new Set(evictions.map((action) => slotOf(store, action)))
      return slots.size > 0 && actions.every((action) => slots.has(slotOf(store, action)))
    },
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
    explains(error, store) {
      const actions = missedActions(error)
      return actions.length > 0 && actions.every((action) => isLateRecord(store, action))
    },
  },
  'an unused slot joins the site to which a drain has moved its data': {
    scenario: {
      sites: '-a',
      events: [
        ['pause', 'n0'],
        ['pause', 'n2'],
        ['deploy', { name: 'db', volume: 'a' }],
        ['wait', 600],
        ['activate', 'n2'],
        [
          'deploy',
          { name: 'db', labels: ['skein.replicas-per-site=1', 'skein.volumes=move'], volume: 'b' },
        ],
        ['wait', 600],
        ['drain', 'n1'],
        ['wait', 12_000],
      ],
    },
    explains(error, store) {
      const actions = missedActions(error)
      return actions.length > 0 && actions.every((action) => addsUnusedSlots(store, action))
    },
  },
}

/** Returns the work that an idle planner has missed, if that is what the error is about. */
function missedActions(error: Error): readonly Action[] {
  const isMissed = error instanceof AssertionError && error.message.includes('has missed work')
  return isMissed ? (error.actual as Action[]) : []
}

/** Whether the action shuts down a task that only its service's new constraints exclude. */
function isEarlyEviction(store: StoreView, action: Action): boolean {
  if (action.type !== 'update' || action.table !== 'tasks') return false
  const task = store.get('tasks', action.object.id)
  const service = store.get('services', action.object.serviceId)
  const node = store.get('nodes', action.object.nodeId)
  if (task === undefined || service === undefined || node === undefined) return false
  const isStopped = shouldRun(task) && action.object.desiredState === 'shutdown'
  const own = { ...service.spec, TaskTemplate: task.spec }
  return isStopped && allows(own, node) && !allows(service.spec, node)
}

/** Whether the action records other volumes for a slot that has a task, and involves no move. */
function isLateRecord(store: StoreView, action: Action): boolean {
  if (action.type !== 'update' && action.type !== 'create') return false
  if (action.table !== 'slotVolumes') return false
  const { id, current, move } = action.object
  const stored = store.get('slotVolumes', id)
  if (move !== undefined || stored?.move !== undefined) return false
  if (isDeepStrictEqual(current.volumes, stored?.current.volumes)) return false
  const tasks = store.find('tasks', 'slot', slotKey(action.object)).filter(shouldRun)
  return tasks.length > 0 && !tasks.some(isTrying)
}

/** Whether the action only adds slots to a service's sites, each with data and without a task. */
function addsUnusedSlots(store: StoreView, action: Action): boolean {
  if (action.type !== 'update' || action.table !== 'services') return false
  const service = store.get('services', action.object.id)
  if (service === undefined) return false
  // The action leaves out the fields that the store fills in.
  const { siteSlots: before = [], meta: _meta, previousSpec: _previous, ...stored } = service
  const { siteSlots: after = [], ...planned } = action.object
  const known = new Set(before.flatMap(({ slots }) => slots))
  const added = after.flatMap(({ slots }) => slots).filter((slot) => !known.has(slot))
  const isUnused = (slot: number): boolean =>
    recordOf(store, { service, slot }) !== undefined &&
    !store.find('tasks', 'slot', slotKey({ serviceId: service.id, slot })).some(shouldRun)
  return isDeepStrictEqual(planned, stored) && added.length > 0 && added.every(isUnused)
}

/** Returns the key of the slot whose task or volume record the action changes. */
function slotOf(store: StoreView, action: Action): string | undefined {
  if (action.type === 'desireTask') {
    const task = store.get('tasks', action.id)
    return task && slotKey(task)
  }
  if (action.type !== 'update' && action.type !== 'create') return undefined
  const isOfSlot = action.table === 'tasks' || action.table === 'slotVolumes'
  return isOfSlot ? slotKey(action.object) : undefined
}
