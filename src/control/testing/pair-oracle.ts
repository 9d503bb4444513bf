/** Checks that a pair has one standby and keeps its nodes, and that its turns only go forward. */
import { deepStrictEqual, ok } from 'node:assert/strict'
import { pairDefinedBy, primaryIn, type Pair } from '../../store/specs/standby.ts'
import { slotKey } from '../../store/tables/tasks.ts'
import { isStandby, shouldRun } from '../model/task-state.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** Makes `swarm` throw as soon as an invariant is violated. */
export function watchPairs({ store, afterEachStep }: FakeSwarm): void {
  const pairs = new Map<string, Pair>()
  afterEachStep.push(() => {
    for (const pair of store.list('tasks').flatMap((task) => pairDefinedBy(task) ?? [])) {
      const wanted = store.find('tasks', 'slot', slotKey(pair)).filter(shouldRun)
      const spare = wanted.filter((task) => isStandby(task) || task.nodeId === pair.standbyNodeId)
      ok(spare.length === 1, 'a slot has one standby, which has its node to itself')
      const before = pairs.get(pair.id) ?? pair
      const nodeIds = [primaryIn(before, pair.turn), primaryIn(before, pair.turn + 1)]
      deepStrictEqual([pair.primaryNodeId, pair.standbyNodeId], nodeIds)
      ok(pair.turn >= before.turn, 'turns only go forward')
      pairs.set(pair.id, pair)
    }
  })
}
