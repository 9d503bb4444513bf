/** Tests that a task with an external volume starts only where that volume already is. */
import test from 'ava'
import { requiredFormat } from '../../store/features.ts'
import { REQUIRED_LABEL } from '../../store/specs/compose-mounts.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { volume, withMounts, withTemplate } from '../testing/specs.ts'
import { Fixture, MOVE, PIN, database } from '../testing/volume-fixture.ts'
import { volumeLabelWarnings } from '../volumes/volume-labels.ts'

const OLD = { ...volume('old'), VolumeOptions: { Labels: { [REQUIRED_LABEL]: 'true' } } }
const DB = withMounts(database(PIN), OLD)

async function start(format?: number): Promise<Fixture> {
  const f = await Fixture.start([serviceSpec('web', 1)], 3, format)
  f.ids = []
  return f
}

async function deploy(f: Fixture, ...specs: ServiceSpec[]): Promise<void> {
  f.ids.push(...specs.map((spec) => f.swarm.createService(spec)))
  await f.wait(5_000)
}

async function reportOn(f: Fixture, nodeId: string): Promise<void> {
  f.disks.volumes.set(`${nodeId}/old`, { writes: new Map([['before', 1]]) })
  f.disks.contents.identify(`${nodeId}/old`)
  await f.wait(5_000)
}

test('a task waits for its external volume, names the silent nodes, and starts on it', async (t) => {
  const f = await start()
  await f.lose('n2')
  await deploy(f, DB)
  t.is(f.waiting, 'waiting for a node that has the external volume old; no answer from host-n2')
  await f.reconnect('n2')
  t.is(f.waiting, 'waiting for a node that has the external volume old')
  await reportOn(f, 'n2')
  t.deepEqual([f.nodes, f.notice], [['n2'], undefined])
})

test('a node that reports first does not bind a task that its constraints exclude', async (t) => {
  const f = await start()
  await deploy(f, withTemplate(DB, { Placement: { Constraints: ['node.id!=n2'] } }))
  await reportOn(f, 'n2')
  t.regex(f.waiting ?? '', /^waiting for node host-n2, which has volume old/)
  await reportOn(f, 'n0')
  t.deepEqual([f.nodes, f.notice], [['n0'], undefined])
})

test('replicas that may start empty still run only where the external volume is', async (t) => {
  const f = await start()
  await deploy(f, withMounts(database({}, { replicas: 2 }), OLD))
  await reportOn(f, 'n2')
  t.deepEqual(f.nodes, ['n2', 'n2'])
  await f.lose('n2')
  t.regex(f.waiting ?? '', /^waiting for node host-n2, which has volume old/)
  await reportOn(f, 'n0')
  t.deepEqual(f.nodes.slice(-2), ['n0', 'n0'])
})

test('a partner starts on the node of the external volume, and both can move', async (t) => {
  const f = await start()
  const app = database(MOVE, { name: 'app', source: 'shared' })
  await deploy(f, app, withMounts(database(MOVE), OLD, volume('shared')))
  await reportOn(f, 'n0')
  t.deepEqual(f.nodes, ['n0', 'n0'])
  f.swarm.setAvailability('n0', 'drain')
  await f.wait(5_000)
  await f.wait(5_000)
  t.deepEqual(f.nodes, [f.task.nodeId, f.task.nodeId])
  t.not(f.task.nodeId, 'n0')
  t.true(f.disks.volumes.get(`${f.task.nodeId}/old`)?.writes.has('before'))
})

test('a global task does not create an external volume on its node', async (t) => {
  const f = await start()
  await reportOn(f, 'n2')
  await deploy(f, { ...DB, Mode: { Global: {} } })
  t.deepEqual(f.nodes, ['n2'])
  t.deepEqual([...f.disks.volumes.keys()], ['n2/old'])
})

test('a swarm whose nodes cannot all report external volumes warns instead of waiting', async (t) => {
  const f = await start(requiredFormat('requiredVolumes') - 1)
  t.regex(volumeLabelWarnings(f.swarm.store, DB).join(), /may start on an empty volume old/)
  await deploy(f, DB)
  t.is(f.nodes.length, 1)
})
