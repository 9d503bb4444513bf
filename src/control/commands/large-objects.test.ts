/* Tests objects whose size approaches the limit of a log entry. */
import test from 'ava'
import * as fc from 'fast-check'
import { newIdentifier } from '../../base/identifiers.ts'
import { systemRandom } from '../../base/random.ts'
import { sealForNode } from '../../identity/node-encryption.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { pack } from '../../store/message-pack.ts'
import type { Service } from '../../store/tables/services.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { nodeDraft, serviceSpec, taskDraft } from '../../store/testing/fixtures.ts'
import { toDraft, estimateBytes } from '../model/entry-size.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { slots, withTemplate } from '../testing/specs.ts'

/** Returns `spec` with `bytes` bytes of environment variables. */
function withEnvironment(spec: ServiceSpec, bytes: number): ServiceSpec {
  const Env = Array.from({ length: 10 }, (_, number) => `V${number}=${'x'.repeat(bytes / 10)}`)
  return withTemplate(spec, { ContainerSpec: { Image: 'web:1', Env } })
}

/** Stores a service as a daemon without size limits would have. */
function storeUnchecked(swarm: FakeSwarm, id: string, spec: ServiceSpec): void {
  swarm.write([{ type: 'create', table: 'services', object: { id, spec, specVersion: 0 } }])
}

test('a stored service of any size runs without blocking others', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  storeUnchecked(swarm, 'large', withEnvironment(serviceSpec('large', 3), 900_000))
  const small = swarm.createService(serviceSpec('small', 3))
  await swarm.settle()
  t.deepEqual(slots(swarm.running(small)), [1, 2, 3])
  t.deepEqual(slots(swarm.running('large')), [1, 2, 3])
})

test('a service too large for any entry blocks only itself and reports why', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  // The service fits in an entry, but not once its endpoint is added.
  const Labels = { note: 'x'.repeat(1_572_000) }
  storeUnchecked(swarm, 'labelled', serviceSpec('labelled', 2, { Labels }))
  storeUnchecked(swarm, 'filled', withEnvironment(serviceSpec('filled', 2), 1_572_000))
  const small = swarm.createService(serviceSpec('small', 2))
  await swarm.settle()
  t.is(swarm.running(small).length, 2)
  const reason = 'too large to be stored: 1573 KB, the limit is 1572 KB'
  t.deepEqual(
    swarm.tasks('labelled').map((task) => task.status.err),
    [reason, reason],
  )
  t.is(swarm.tasks('filled').length, 0)
  t.deepEqual(swarm.warnings, [
    { id: 'labelled', service: 'labelled', reason },
    { id: 'filled', service: 'filled', reason },
  ])
  const { index } = swarm.store
  await swarm.settle(2_000)
  t.is(swarm.store.index, index)
  swarm.updateService('filled', (spec) => withEnvironment(spec, 1_000))
  await swarm.settle()
  t.is(swarm.running('filled').length, 2)
})

test('a large service with a large previous spec can be updated', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  storeUnchecked(swarm, 'large', withEnvironment(serviceSpec('large'), 900_000))
  await swarm.settle()
  swarm.updateService('large', (spec) => ({ ...spec, Labels: { again: 'yes' } }))
  await swarm.settle()
  const Ports = [{ TargetPort: 80, PublishedPort: 8080 }]
  swarm.updateService('large', (spec) => ({ ...spec, EndpointSpec: { Ports } }))
  await swarm.settle(7_000)
  t.is(swarm.running('large')[0]?.ports.length, 1)
})

test('many replicas with many ports are planned in several steps', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const Ports = Array.from({ length: 1_000 }, (_, number) => {
    return { TargetPort: 10_000 + number, PublishedPort: 10_000 + number }
  })
  const id = swarm.createService(serviceSpec('phone', 60, { EndpointSpec: { Ports } }))
  await swarm.settle(300)
  t.is(swarm.running(id).length, 60)
})

test('nodes with large labels are updated and block nothing', async (t) => {
  const swarm = new FakeSwarm()
  const Labels = { note: 'x'.repeat(1_000_000) }
  for (const id of ['n0', 'n1', 'n2']) {
    const object = nodeDraft(id, { spec: { Role: 'worker', Availability: 'active', Labels } })
    swarm.write([{ type: 'create', table: 'nodes', object }])
  }
  await swarm.start(0)
  const id = swarm.createService(serviceSpec('web', 3))
  await swarm.settle()
  t.is(swarm.running(id).length, 3)
  t.true(swarm.store.list('nodes').every((node) => node.subnet !== undefined))
})

test('a slot with a long history can be removed', async (t) => {
  const swarm = new FakeSwarm()
  const cluster = swarm.store.cluster()
  const Orchestration = { TaskHistoryRetentionLimit: -1 }
  if (cluster === undefined) throw new Error('no cluster')
  const object = { ...cluster, spec: { ...cluster.spec, Orchestration } }
  swarm.write([{ type: 'update', table: 'cluster', version: cluster.meta.version, object }])
  await swarm.start(1)
  const id = swarm.createService(serviceSpec('web', 1))
  await swarm.settle()
  for (let round = 0; round < 210; round += 1) {
    const [task] = swarm.running(id)
    if (task === undefined) throw new Error('no task is running')
    swarm.endTask(task, 'failed')
    await swarm.settle()
  }
  t.is(swarm.tasks(id).length, 211)
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 0 } } }))
  await swarm.settle(200)
  t.is(swarm.tasks(id).length, 0)
})

test('an object is never larger than its estimate', async (t) => {
  const meta = { version: 1, createdVersion: 1, createdAt: '', updatedAt: '' }
  await fc.assert(
    fc.property(fc.dictionary(fc.string(), fc.jsonValue()), fc.nat(), (spec, specVersion) => {
      // A spec that contains `__proto__` is never stored, whatever its size.
      fc.pre(!JSON.stringify(spec).includes('__proto__'))
      const service = { id: 'service', spec, specVersion, meta } as unknown as Service
      const action = {
        type: 'update',
        table: 'services',
        object: toDraft(service),
        version: 2 ** 50,
      }
      return pack(action).length <= estimateBytes(service)
    }),
  )
  t.pass()
})

test('a task’s estimate includes the secret keys that it receives when assigned', (t) => {
  const { peerId } = nodeKey(systemRandom.bytes(32))
  const Secrets = Array.from({ length: 50 }, (_, index) => {
    const SecretID = newIdentifier(systemRandom)
    return { SecretID, SecretName: `s${index}`, File: { Name: `s${index}` } }
  })
  const meta = { version: 1, createdVersion: 1, createdAt: '', updatedAt: '' }
  const task = {
    ...taskDraft('one', { spec: { ContainerSpec: { Image: 'web:1', Secrets } } }),
    meta,
  }
  const keys = Secrets.map(({ SecretID }) => {
    const ciphertext = sealForNode({ random: systemRandom }, peerId, '', systemRandom.bytes(32))
    return [SecretID, Buffer.from(ciphertext).toString('base64')]
  })
  t.true(estimateBytes(task) >= estimateBytes({ ...task, secretKeys: Object.fromEntries(keys) }))
})

test('a decision that fits in no entry does not hold up the rest of the pass', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  storeUnchecked(swarm, 'large', withEnvironment(serviceSpec('large', 2), 900_000))
  await swarm.settle()
  const plan = swarm.control.planner.emptyPlan()
  t.false(plan.hasCapacityFor(swarm.tasks('large')))
  t.false(plan.truncated)
  t.regex(plan.unstorable.get('large'), /^too large to be stored/)
})
