/*
 * Tests that an update is rejected if it cannot work, and that objects needed by an unfinished
 * update or its rollback cannot be removed.
 */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { createFile, removeFile } from '../commands/secret-commands.ts'
import { droppedOptionWarnings } from '../commands/mounts.ts'
import { createNetwork, removeNetwork, unusedNetworks } from '../commands/network-commands.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { withImage, withMounts, volume, withTemplate } from '../testing/specs.ts'
import { volumesNeededByUpdates } from './unfinished-updates.ts'

const PLAIN = withImage(serviceSpec('web'), 'web:2')

/** Starts a service with a secret, a config, a network and a volume, none of which PLAIN has. */
async function setUp(): Promise<{ readonly swarm: FakeSwarm; readonly id: string }> {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const content = new Uint8Array([1])
  swarm.write(createFile(swarm.store, 'configs', { id: 'c', spec: { Name: 'c' }, content }))
  const secret = { id: 's', spec: { Name: 's' }, keyId: 'k', box: content }
  swarm.write([{ type: 'create', table: 'secrets', object: secret }])
  swarm.write(createNetwork(swarm.store, { id: 'net', spec: { Name: 'back' } }))
  const ContainerSpec = {
    Image: 'web:1',
    Secrets: [{ SecretID: 's', SecretName: 's', File: { Name: 's' } }],
    Configs: [{ ConfigID: 'c', ConfigName: 'c', File: { Name: '/c' } }],
    Mounts: [volume('db-{{.Task.Slot}}')],
  }
  const id = swarm.createService(
    withTemplate(PLAIN, { ContainerSpec, Networks: [{ Target: 'net' }] }),
  )
  await swarm.settle(200)
  return { swarm, id }
}

/** Returns the objects that cannot be removed because of the service's update. */
function protectedObjects({ store }: FakeSwarm): readonly string[] {
  const network = defined(store.get('networks', 'net'), 'network')
  const removals = {
    secret: () => removeFile(store, 'secrets', defined(store.get('secrets', 's'), 'secret')),
    config: () => removeFile(store, 'configs', defined(store.get('configs', 'c'), 'config')),
    network: () => removeNetwork(store, network),
  }
  const rejected = Object.entries(removals).filter(([, remove]) => {
    try {
      remove()
      return false
    } catch (error) {
      if (/in use by/.test(String(error))) return true
      throw error
    }
  })
  return [
    ...rejected.map(([name]) => name),
    ...(unusedNetworks(store, [network]).length === 0 ? ['network in prune'] : []),
    ...volumesNeededByUpdates(store, 'n0').keys(),
  ]
}

const ALL = ['secret', 'config', 'network', 'network in prune', 'db-1']

test('objects that a rollback needs are protected until the update completes', async (t) => {
  const { swarm, id } = await setUp()
  swarm.updateService(id, () => PLAIN)
  t.deepEqual(protectedObjects(swarm), ALL)
  await swarm.settle(500)
  t.deepEqual([swarm.running(id).length, swarm.service(id).updateStatus?.state], [1, 'updating'])
  t.deepEqual(protectedObjects(swarm), ALL)
  t.is(volumesNeededByUpdates(swarm.store, 'n2').size, 0)
  await swarm.settle(5_000)
  t.deepEqual(protectedObjects(swarm), [])
})

test('a paused update protects its rollback’s objects, and the error says how to end it', async (t) => {
  const { swarm, id } = await setUp()
  swarm.behaviours.set('web:2', 'reject')
  swarm.updateService(id, () => PLAIN)
  await swarm.settle(500)
  t.deepEqual(protectedObjects(swarm), ALL)
  t.throws(
    () => removeFile(swarm.store, 'configs', defined(swarm.store.get('configs', 'c'), 'c')),
    {
      message:
        /unfinished update of service web \(it is paused, so update the service again or roll/,
    },
  )
})

test('an old task’s objects stay protected when a second update replaces the previous spec', async (t) => {
  const { swarm, id } = await setUp()
  swarm.behaviours.set('web:2', 'wait').set('web:3', 'wait')
  for (const name of ['web:2', 'web:3']) {
    swarm.updateService(id, () => ({
      ...withImage(PLAIN, name),
      UpdateConfig: { Order: 'start-first' },
    }))
    await swarm.settle(200)
  }
  t.deepEqual(protectedObjects(swarm), ALL)
})

function nfsServiceSpec(device: string, name = 'web'): ServiceSpec {
  return withMounts(serviceSpec(name), volume('nas', { type: 'nfs', device }))
}

test('a volume’s options can change only after the tasks that use it have stopped', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const id = swarm.createService(nfsServiceSpec(':/one'))
  const other = swarm.createService(serviceSpec('other'))
  await swarm.settle(200)
  const message =
    /nas exists with other options .* new name; or scale to 0 or remove web, run "skein volume rm nas" on host-n0/
  t.throws(() => swarm.updateService(id, () => nfsServiceSpec(':/two')), { message })
  t.throws(() => swarm.updateService(other, () => nfsServiceSpec(':/two', 'other')), { message })
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 0 } } }))
  await swarm.settle()
  swarm.updateService(id, () => nfsServiceSpec(':/two'))
  await swarm.settle(200)
  t.is(swarm.running(id).length, 1)
  t.throws(() => swarm.updateService(id, (spec) => spec, true), { message })
})

test('an update that omits a volume’s options gets a warning', (t) => {
  t.deepEqual(droppedOptionWarnings(nfsServiceSpec(':/one'), nfsServiceSpec(':/one')), [])
  t.regex(
    droppedOptionWarnings(nfsServiceSpec(':/one'), withMounts(PLAIN, volume('nas'))).join(),
    /keeps its options/,
  )
})
