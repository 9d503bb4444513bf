/* An update is refused if it cannot work, and keeps what it or its rollback needs. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { FORMAT_NEWEST } from '../../store/format.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { createFile, removeFile } from '../commands/secret-commands.ts'
import { droppedOptionWarnings } from '../commands/mounts.ts'
import { createNetwork, removeNetwork, unusedNetworks } from '../commands/network-commands.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { image, mounting, volume, withTemplate } from '../testing/specs.ts'
import { volumesOfUpdates } from './update-needs.ts'

const PLAIN = image(serviceSpec('web'), 'web:2')

/** A running service with a secret, a config, a network and a volume, none of which PLAIN has. */
async function equipped(): Promise<{ readonly swarm: FakeSwarm; readonly id: string }> {
  const swarm = new FakeSwarm(1, 24, FORMAT_NEWEST)
  await swarm.begin(2)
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

/** Which of the four things are kept for the service's update. */
function kept({ store }: FakeSwarm): readonly string[] {
  const network = defined(store.get('networks', 'net'), 'network')
  const removals = {
    secret: () => removeFile(store, 'secrets', defined(store.get('secrets', 's'), 'secret')),
    config: () => removeFile(store, 'configs', defined(store.get('configs', 'c'), 'config')),
    network: () => removeNetwork(store, network),
  }
  const refused = Object.entries(removals).filter(([, remove]) => {
    try {
      remove()
      return false
    } catch (error) {
      if (/in use by/.test(String(error))) return true
      throw error
    }
  })
  return [
    ...refused.map(([name]) => name),
    ...(unusedNetworks(store, [network]).length === 0 ? ['network in prune'] : []),
    ...volumesOfUpdates(store, 'n0').keys(),
  ]
}

const ALL = ['secret', 'config', 'network', 'network in prune', 'db-1']

test('what a rollback needs stays from the request until the update is complete', async (t) => {
  const { swarm, id } = await equipped()
  swarm.updateService(id, () => PLAIN)
  t.deepEqual(kept(swarm), ALL)
  await swarm.settle(500)
  t.deepEqual([swarm.running(id).length, swarm.service(id).updateStatus?.state], [1, 'updating'])
  t.deepEqual(kept(swarm), ALL)
  t.is(volumesOfUpdates(swarm.store, 'n2').size, 0)
  await swarm.settle(5_000)
  t.deepEqual(kept(swarm), [])
})

test('a paused update keeps what its rollback needs, and the refusal says how to end it', async (t) => {
  const { swarm, id } = await equipped()
  swarm.behaviours.set('web:2', 'reject')
  swarm.updateService(id, () => PLAIN)
  await swarm.settle(500)
  t.deepEqual(kept(swarm), ALL)
  t.throws(
    () => removeFile(swarm.store, 'configs', defined(swarm.store.get('configs', 'c'), 'c')),
    {
      message:
        /unfinished update of service web \(it is paused, so update the service again or roll/,
    },
  )
})

test('an old task keeps what it needs when a second update displaces the previous spec', async (t) => {
  const { swarm, id } = await equipped()
  swarm.behaviours.set('web:2', 'wait').set('web:3', 'wait')
  for (const name of ['web:2', 'web:3']) {
    swarm.updateService(id, () => ({
      ...image(PLAIN, name),
      UpdateConfig: { Order: 'start-first' },
    }))
    await swarm.settle(200)
  }
  t.deepEqual(kept(swarm), ALL)
})

function share(device: string, name = 'web'): ServiceSpec {
  return mounting(serviceSpec(name), volume('nas', { type: 'nfs', device }))
}

test('the options of a volume change only after its tasks have stopped', async (t) => {
  const swarm = new FakeSwarm(1, 24, FORMAT_NEWEST)
  await swarm.begin(1)
  const id = swarm.createService(share(':/one'))
  const other = swarm.createService(serviceSpec('other'))
  await swarm.settle(200)
  const message =
    /nas exists with other options .* new name; or scale to 0 or remove web, run "skein volume rm nas" on host-n0/
  t.throws(() => swarm.updateService(id, () => share(':/two')), { message })
  t.throws(() => swarm.updateService(other, () => share(':/two', 'other')), { message })
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 0 } } }))
  await swarm.settle()
  swarm.updateService(id, () => share(':/two'))
  await swarm.settle(200)
  t.is(swarm.running(id).length, 1)
  t.throws(() => swarm.updateService(id, (spec) => spec, true), { message })
})

test('an update that no longer states the options of a volume gets a warning', (t) => {
  t.deepEqual(droppedOptionWarnings(share(':/one'), share(':/one')), [])
  t.regex(
    droppedOptionWarnings(share(':/one'), mounting(PLAIN, volume('nas'))).join(),
    /keeps its options/,
  )
})
