import test from 'ava'
import type { ApiComponents } from '../../api/components.ts'
import { Store } from '../../store/store.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeDraft, taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import { chooseTask } from './task-choice.ts'

test('debug finds a task by the name that explain prints for it', (t) => {
  const store = new Store()
  const status = { ...taskDraft('').status, container: { pid: 1 } } as Task['status']
  for (const nodeId of ['a', 'b']) {
    const object = taskDraft(`task-${nodeId}`, { nodeId, slot: 0, status })
    writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft(nodeId) })
    writeTo(store, { type: 'create', table: 'tasks', object })
  }
  const components = {
    containers: { list: () => [] },
    swarm: { reachability: () => 'reachable' },
  } as unknown as ApiComponents
  const choose = (name: string): Task => chooseTask(components, { store, nodeId: 'here' }, name)
  t.is(choose('web.host-b').id, 'task-b')
  t.is(choose('web.a').id, 'task-a')
  writeTo(store, { type: 'create', table: 'tasks', object: taskDraft('new', { slot: 3 }) })
  t.throws(() => choose('new'), { message: /^web\.3 has no running task/ })
  t.throws(() => choose('web.host-c'), { code: 'NOT_FOUND' })
})
