import test from 'ava'
import type { NodeContainer } from './interfaces.ts'
import type { Task } from '../store/tables/tasks.ts'
import { taskDraft } from '../store/testing/fixtures.ts'
import { AllContainers, taskContainers } from './all-containers.ts'

function container(id: string, name: string): NodeContainer {
  return { id, name, task: taskDraft(id) as Task }
}

test('the list reflects changes in its sources', (t) => {
  const mutable = [container('a1', 'one')]
  const all = new AllContainers([() => mutable, () => [container('b2', 'two')]])
  const names = (): string[] => all.list().map(({ name }) => name)
  t.deepEqual(names(), ['one', 'two'])
  mutable.push(container('c3', 'three'))
  t.deepEqual(names(), ['one', 'three', 'two'])
})

test('a full ID takes precedence over a name, and a name over an ID prefix', (t) => {
  const all = new AllContainers([
    () => [container('fff0', 'abc1'), container('abc1', 'db'), container('db77', 'web')],
  ])
  t.is(all.find('abc1').id, 'abc1')
  t.is(all.find('db').id, 'abc1')
  t.is(all.find('/web').id, 'db77')
  t.is(all.find('db7').id, 'db77')
})

test('an unknown, empty or ambiguous reference is rejected', (t) => {
  const all = new AllContainers([() => [container('ab1', 'one'), container('ab2', 'two')]])
  for (const reference of ['on', 'b1', '', '/']) {
    const message = `No such container: ${reference}`
    t.throws(() => all.find(reference), { code: 'NOT_FOUND', message })
  }
  t.throws(() => all.find('ab'), { code: 'INVALID_ARGUMENT', message: /multiple IDs/ })
})

test('a task is listed under its task name once it has a container', (t) => {
  const waiting = taskDraft('t1', { serviceName: 'web', slot: 1 }) as Task
  const status = { ...waiting.status, container: { id: 'c2', pid: 42 } }
  const started = taskDraft('t2', { serviceName: 'web', slot: 2, status }) as Task
  const source = taskContainers(() => [waiting, started])
  t.deepEqual(source(), [{ id: 'c2', name: 'web.2.t2', task: started }])
})
