/** Replaces managers under the real planner, with services that have `node.role` constraints. */
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { roleDependents } from '../../control/commands/role-dependents.ts'
import { isStandby, shouldRun } from '../../control/model/task-state.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { volume, withMounts, withTemplate } from '../../control/testing/specs.ts'
import { defined } from '../../base/assert.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { CERTIFIED, RoleModel } from '../testing/role-model.ts'
import { ManagerRepair } from './manager-repair.ts'

const TIMEOUT_S = 30
const GIB = 1024 ** 3

/** Each node is a letter. `a`, `b` and `c` are managers, and `d` is the only candidate. */
class World {
  readonly swarm = new FakeSwarm()
  readonly raft = new RoleModel(this.swarm.store, (action) => this.swarm.write([action]), [
    'a',
    'b',
    'c',
  ])
  readonly #repair: ManagerRepair

  /** Each digit is the site of one node. */
  constructor(sites: string) {
    const { swarm, raft } = this
    const { store, clock } = swarm
    const isBehind = (id: string): boolean => raft.dead.has(id)
    const components = { store, clock, raft, isBehind, proposer: swarm, log: silentLogger }
    this.#repair = new ManagerRepair(components, 'a')
    const { meta, ...cluster } = defined(store.cluster(), 'cluster')
    const spec = { ...cluster.spec, Managers: 3, ManagerTimeout: TIMEOUT_S * 1e9 }
    swarm.write([
      { type: 'update', table: 'cluster', object: { ...cluster, spec }, version: meta.version },
    ])
    for (const [at, site] of sites.split('').entries()) {
      const id = 'abcdef'.charAt(at)
      const Labels = { 'skein.site': site, ...(id === 'd' && { 'skein.manager': 'candidate' }) }
      const Role = raft.voters.has(id) ? 'manager' : 'worker'
      const certificate = Role === 'manager' && CERTIFIED
      swarm.addNode(id, { spec: { Role, Availability: 'active', Labels }, ...certificate })
    }
    swarm.options.nodeId = 'a'
    swarm.control.start()
  }

  /** Creates a service while only the nodes in `on` accept tasks. */
  async deploy(spec: ServiceSpec, on: string): Promise<string> {
    const { swarm } = this
    const others = swarm.store.list('nodes').filter(({ id }) => !on.includes(id))
    await this.run(1)
    for (const { id } of others) swarm.setAvailability(id, 'pause')
    const serviceId = swarm.createService(spec)
    await this.run(3)
    for (const { id } of others) swarm.setAvailability(id, 'active')
    return serviceId
  }

  async lose(id: string, seconds = 2 * TIMEOUT_S): Promise<void> {
    for (const set of [this.swarm.unreachable, this.raft.dead]) set.add(id)
    await this.run(seconds)
  }

  async regain(id: string, seconds: number): Promise<void> {
    for (const set of [this.swarm.unreachable, this.raft.dead]) set.delete(id)
    await this.run(seconds)
  }

  async run(seconds: number): Promise<void> {
    for (let second = 0; second < seconds; second += 1) {
      await this.swarm.settle(1000, 200)
      await this.#repair.pass(new AbortController().signal)
      this.raft.step()
    }
  }

  /** The nodes on which the service has a running task or standby. */
  hosts(serviceId: string): string {
    const standbys = this.swarm
      .tasks(serviceId)
      .filter((task) => isStandby(task) && shouldRun(task))
    const tasks = [...this.swarm.running(serviceId), ...standbys]
    return [...new Set(tasks.map(({ nodeId }) => nodeId))].toSorted().join('')
  }
}

function service(role: string, Labels: Labels = {}, replicas = 1): ServiceSpec {
  const Placement = { Constraints: [`node.role==${role}`] }
  return withTemplate(serviceSpec(role, replicas, { Labels }), { Placement })
}

function pinned(role: string): ServiceSpec {
  return withMounts(service(role, { 'skein.volumes': 'pin' }), volume('data'))
}

function placed(spec: ServiceSpec, constraint: string, MaxReplicas = 0): ServiceSpec {
  const Constraints = [...(spec.TaskTemplate.Placement?.Constraints ?? []), constraint]
  return withTemplate(spec, { Placement: { Constraints, MaxReplicas } })
}

const PAIR = { 'skein.standby': 'on' }
const PER_SITE = { 'skein.replicas-per-site': '1' }
const PATIENT = { 'skein.volumes.failover-delay': '80s' }
const LARGE = { Resources: { Reservations: { MemoryBytes: 3 * GIB } } }

for (const [title, sites, spec, hosts] of [
  ['pinned data', '11111', pinned('worker'), 'd'],
  ['data that would be left behind', '11111', withMounts(service('worker'), volume('data')), 'd'],
  ['half of a pair', '11111', service('worker', PAIR), 'de'],
  ['the only place for a service', '1111', service('worker'), 'd'],
  ["the only place for a site's replica", '11123', service('worker', PER_SITE), 'de'],
  ['the only room for a task', '11111', withTemplate(service('worker', {}, 2), LARGE), 'de'],
] as const) {
  test(`a worker with ${title} is not promoted`, async (t) => {
    const world = new World(sites)
    const id = await world.deploy(spec, hosts)
    await world.lose('c')
    t.deepEqual([world.hosts(id), world.raft.roles], [hosts, 'abc/abc'])
  })
}

test('a worker is promoted if its tasks can move, or belong to a global service', async (t) => {
  const world = new World('11111')
  const web = await world.deploy(service('worker'), 'd')
  const agent = await world.deploy(
    { ...service('worker'), Name: 'agent', Mode: { Global: {} } },
    'de',
  )
  const nodes = world.swarm.store.list('nodes').filter(({ id }) => 'de'.includes(id))
  t.is(roleDependents(world.swarm.store, nodes, 'worker').length, 2)
  await world.lose('c')
  t.deepEqual([world.hosts(web), world.hosts(agent), world.raft.roles], ['e', 'e', 'abd/abd'])
})

for (const [title, sites, spec, hosts] of [
  ['its pinned data', '1111', pinned('manager'), 'c'],
  ['its name', '1111', placed(service('manager'), 'node.id==c'), 'c'],
  ['it for a pair', '1221', service('manager', PAIR), 'bc'],
  ["it for its site's replica", '1121', service('manager', PER_SITE), 'ac'],
] as const) {
  test(`a replaced manager regains its role immediately if a service needs ${title}`, async (t) => {
    const world = new World(sites)
    const id = await world.deploy(spec, hosts)
    await world.lose('c')
    t.is(world.raft.roles, 'abd/abd')
    await world.regain('c', TIMEOUT_S - 5)
    t.deepEqual([world.hosts(id), world.raft.roles], [hosts, 'abc/abc'])
  })
}

test('a service does not wait for the timeout of another manager that is down', async (t) => {
  const world = new World('1111')
  const id = await world.deploy(pinned('manager'), 'c')
  await world.lose('c')
  await world.lose('b', 12)
  await world.regain('c', 10)
  t.deepEqual([world.hosts(id), world.raft.roles], ['c', 'acd/acd'])
})

test('a manager is not replaced until a service has given up the data on it', async (t) => {
  const world = new World('1111')
  const id = await world.deploy(withMounts(service('manager', PATIENT), volume('data')), 'c')
  await world.lose('c')
  await world.regain('c', 10)
  t.deepEqual([world.hosts(id), world.raft.roles], ['c', 'abc/abc'])
  await world.lose('c')
  await world.run(2 * TIMEOUT_S)
  t.deepEqual([world.hosts(id), world.raft.roles], ['a', 'abd/abd'])
})

test('a replaced manager regains its role if no other one is large enough', async (t) => {
  const world = new World('1111')
  world.swarm.updateNode('c', ({ description }) => ({
    description: { ...description, resources: { nanoCpus: 4e9, memoryBytes: 8 * GIB } },
  }))
  const Resources = { Reservations: { MemoryBytes: 6 * GIB } }
  const id = await world.deploy(withTemplate(service('manager'), { Resources }), 'c')
  await world.lose('c')
  await world.regain('c', TIMEOUT_S - 5)
  t.deepEqual([world.hosts(id), world.raft.roles], ['c', 'abc/abc'])
})

test('a service with more replicas than fit does not add managers', async (t) => {
  const world = new World('1111')
  const id = await world.deploy(placed(service('manager', {}, 5), 'node.id!=x', 1), 'abc')
  await world.lose('c')
  await world.regain('c', 2 * TIMEOUT_S)
  t.deepEqual([world.hosts(id), world.raft.roles], ['abd', 'abd/abd'])
})

test('a successor that has received pinned data stays a manager', async (t) => {
  const world = new World('1231')
  await world.lose('c')
  const id = await world.deploy(pinned('manager'), 'd')
  await world.regain('c', 2 * TIMEOUT_S)
  t.deepEqual([world.hosts(id), world.raft.roles], ['d', 'abd/abd'])
})

test('both are managers if services need the lost one and its successor', async (t) => {
  const world = new World('1111')
  const first = await world.deploy(pinned('manager'), 'c')
  await world.lose('c')
  const other = withMounts({ ...pinned('manager'), Name: 'other' }, volume('other'))
  const second = await world.deploy(other, 'd')
  await world.regain('c', 2 * TIMEOUT_S)
  t.deepEqual([world.hosts(first), world.hosts(second), world.raft.roles], ['c', 'd', 'abcd/abcd'])
})
