/** Tests which addresses get which entries. `cluster-tests/` checks what the kernel does. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { Store } from '../../store/store.ts'
import { POLICY_ID, type NetworkRule } from '../../store/tables/policy.ts'
import type { Task } from '../../store/tables/tasks.ts'
import {
  clusterDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import { layoutElements } from './address-elements.ts'
import { PolicyDerivation } from './policy-derivation.ts'

const HERE = 'n0'

const DB: NetworkRule = {
  name: 'db',
  mode: 'enforce',
  target: { services: ['db'] },
  from: { stacks: ['shop'] },
}

/** A swarm with the services `db`, `web` and, in the stack `shop`, `api`. */
function createFixture(...network: NetworkRule[]) {
  const store = new Store()
  writeTo(store, { type: 'create', table: 'cluster', object: clusterDraft() })
  for (const name of ['db', 'web', 'api']) {
    const Labels = name === 'api' ? { 'com.docker.stack.namespace': 'shop' } : {}
    const object = serviceDraft(name, { ...serviceSpec(name), Labels })
    writeTo(store, { type: 'create', table: 'services', object })
  }
  const policy = { id: POLICY_ID, spec: { admission: {}, network } }
  writeTo(store, { type: 'create', table: 'policies', object: policy })
  const own: Task[] = []
  const slices = new TimeSlices({ monotonicMs: () => 0 })
  const derivation = new PolicyDerivation({ store, nodeId: HERE, slices, ownTasks: () => own })
  store.onCommit((commit) => derivation.onStoreCommit(commit))
  return {
    store,
    /** The task's ID is the service's name and a digit. A local task is known only to the agent. */
    addTask(id: string, address: string, nodeId = 'n1'): void {
      const object = taskDraft(id, { serviceId: id.slice(0, -1), nodeId, address })
      if (nodeId !== HERE) return writeTo(store, { type: 'create', table: 'tasks', object })
      own.push({ ...object, meta: at(store.list('services'), 0).meta })
      return derivation.onOwnTasksChanged()
    },
    async changes(): Promise<string[]> {
      const { changes } = await derivation.derive()
      return changes.map(
        ({ address, entry, isDesired }) => `${isDesired ? '+' : '-'}${entry.set} ${address}`,
      )
    },
  }
}

const guarded = (sign: string, address: string): string[] =>
  ['guarded_0_db', 'guarded', 'services', 'replicas'].map((set) => `${sign}${set} ${address}`)

test('a new task changes only the entries of its own address', async (t) => {
  const swarm = createFixture(DB)
  swarm.addTask('db1', '10.0.1.2')
  swarm.addTask('web1', '10.0.1.3')
  t.deepEqual(await swarm.changes(), guarded('+', '10.0.1.2'))
  swarm.addTask('api1', '10.0.0.2', HERE)
  t.deepEqual(await swarm.changes(), ['+admitted_0_db 10.0.0.2'])
  t.deepEqual(await swarm.changes(), [])
})

test('a reused address inherits nothing, even while its old task is still stopping', async (t) => {
  const swarm = createFixture(DB)
  swarm.addTask('api1', '10.0.1.2')
  swarm.addTask('db1', '10.0.1.3')
  await swarm.changes()
  swarm.addTask('web1', '10.0.1.2')
  t.deepEqual(await swarm.changes(), ['-admitted_0_db 10.0.1.2'])
  swarm.addTask('api2', '10.0.1.3')
  t.deepEqual(await swarm.changes(), [...guarded('-', '10.0.1.3'), '+contested 10.0.1.3'])
  for (const id of ['api1', 'db1']) writeTo(swarm.store, { type: 'remove', table: 'tasks', id })
  t.deepEqual(await swarm.changes(), ['-contested 10.0.1.3', '+admitted_0_db 10.0.1.3'])
})

test('enforced rules add up, and a rule that warns does not widen them', async (t) => {
  const swarm = createFixture(
    { ...DB, name: 'a' },
    { ...DB, name: 'b', mode: 'warn' },
    { ...DB, name: 'c' },
    { ...DB, name: 'd', except: { services: ['db'] } },
  )
  swarm.addTask('db1', '10.0.1.2')
  const rules = (await swarm.changes()).filter((change) => change.startsWith('+guarded_'))
  t.deepEqual(rules, ['+guarded_0_a 10.0.1.2', '+guarded_2_c 10.0.1.2'])
})

test('a task is confined on its own node, for as long as it is in the stack', async (t) => {
  const swarm = createFixture({
    name: 'out',
    mode: 'enforce',
    target: { stacks: ['shop'] },
    to: [],
  })
  swarm.addTask('api1', '10.0.1.2')
  swarm.addTask('api2', '10.0.0.2', HERE)
  t.deepEqual(await swarm.changes(), ['+confined_0_out 10.0.0.2', '+confined 10.0.0.2'])
  const version = swarm.store.get('services', 'api')?.meta.version ?? 0
  const object = serviceDraft('api', serviceSpec('api'))
  writeTo(swarm.store, { type: 'update', table: 'services', object, version })
  t.deepEqual(await swarm.changes(), ['-confined_0_out 10.0.0.2', '-confined 10.0.0.2'])
})

test("the nodes' own addresses are not workloads", (t) => {
  const virtualRanges = ['10.0.2.0/24']
  const insideRanges = ['10.0.0.0/24', '10.0.1.0/24', ...virtualRanges]
  const layout = { subnet: '10.0.0.0/24', gateway: '10.0.0.1', insideRanges, virtualRanges }
  t.deepEqual(
    layoutElements(layout, (address) => address).workloads.flatMap(({ key }) => key),
    ['10.0.0.2-10.0.0.255', '10.0.1.2-10.0.1.255', '10.0.2.0-10.0.2.255'],
  )
})
