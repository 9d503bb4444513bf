/** Tests what the confirmations of node actions say. */
import test from 'ava'
import type {
  NodeSummary,
  ServiceSummary,
  TaskSummary,
} from '../../../../../api/changes/change-json.ts'
import { demotionObstacle, evictionText, quorumText } from './consequences.ts'
import { nodeReference } from './node-facts.ts'

function node(ID: string, rest: Partial<NodeSummary> = {}): NodeSummary {
  return {
    ID,
    Name: ID,
    Role: 'manager',
    State: 'ready',
    Availability: 'active',
    ...rest,
  } as NodeSummary
}

function task(ID: string, ServiceID: string, State = 'running'): TaskSummary {
  return { ID, ServiceID, NodeID: 'a', State, DesiredState: 'running' } as TaskSummary
}

function byId<T extends { readonly ID: string }>(...objects: readonly T[]): Map<string, T> {
  return new Map(objects.map((object) => [object.ID, object]))
}

const [a, b, c] = [node('a'), node('b'), node('c')]

test('an eviction counts the tasks that move and those that stop', (t) => {
  const services = byId({ ID: 'agent', Mode: 'global' } as ServiceSummary)
  const tasks = byId(
    task('1', 'web'),
    task('2', 'web'),
    task('3', 'web', 'failed'),
    task('4', 'agent'),
  )
  const swarm = { services, tasks, nodes: byId(a, b) }
  t.regex(evictionText(a, swarm), /^2 tasks will move .* 1 global task will stop\.$/)
  t.regex(evictionText(b, swarm), /runs no tasks/)
  const nodes = byId(a, node('b', { Availability: 'pause' }))
  t.regex(evictionText(a, { ...swarm, nodes }), /^2 tasks will stop and stay pending/)
})

test('the quorum is described as it will be after the change', (t) => {
  const worker = node('w', { Role: 'worker' })
  const down = node('c', { State: 'down' })
  t.regex(
    quorumText(worker, 'joins', { nodes: byId(a, b, worker) }),
    /3 managers, with a quorum of 2\. It can lose 1 manager/,
  )
  t.regex(
    quorumText(a, 'leaves', { nodes: byId(a, b, c) }),
    /2 managers.* If one manager fails.* odd number/,
  )
  t.regex(quorumText(a, 'leaves', { nodes: byId(a, b, down) }), /Only 1 of them is up/)
  t.regex(quorumText({ ...worker, State: 'down' }, 'joins', { nodes: byId(a) }), /when it is back/)
  t.is(demotionObstacle(a, { nodes: byId(a, b) }), undefined)
  t.regex(demotionObstacle(a, { nodes: byId(a, down, worker) }) ?? '', /No other manager is up/)
})

test('commands use the ID of a node whose name is ambiguous or hard to type', (t) => {
  const names = ['plain', 'twin', 'twin', 'self', '--force', 'two words', 'id0']
  const all = names.map((Name, index) => node(`id${index}`, { Name }))
  t.deepEqual(
    all.map((each) => nodeReference(each, { nodes: byId(...all) })),
    ['plain', 'id1', 'id2', 'id3', 'id4', 'id5', 'id6'],
  )
})
