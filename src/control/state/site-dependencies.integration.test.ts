/* A site starts a spec only once the service's dependencies are met there. */
import test from 'ava'
import { updateHealth } from '../../api/problems/update-problems.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { removeService } from '../commands/commands.ts'
import { Shops, perSite } from '../testing/shop-fixture.ts'
import { withImage, withTemplate } from '../testing/specs.ts'

function specOf(name: string, after: string, labels = {}): ServiceSpec {
  const Labels = { 'skein.schedule.after': after, ...labels }
  return perSite({ ...withImage(serviceSpec(name, 1), `${name}:1`), Labels }, 1)
}

async function deploy(labels = {}) {
  const shops = await Shops.start()
  const { swarm } = shops
  for (const image of ['migrate:1', 'migrate:2']) swarm.behaviours.set(image, 'complete')
  const db = await shops.create(specOf('db', ''))
  const job = withTemplate(specOf('migrate', 'db'), { RestartPolicy: { Condition: 'none' } })
  const migrate = await shops.create({ ...job, Mode: { ReplicatedJob: {} } })
  const till = await shops.create(specOf('till', 'migrate:completed', labels))
  const tills = () =>
    shops.running(till).map(({ site, spec }) => `${site} ${spec.ContainerSpec.Image}`)
  const reasons = (id: string) =>
    updateHealth(swarm.store, swarm.service(id)).problems.map(({ Reason }) => Reason)
  const release = async (id: string, image: string) => {
    await shops.update(id, (spec) => withImage(spec, image))
    await shops.wait(6_000)
  }
  return { shops, swarm, db, migrate, till, tills, reasons, release }
}

for (const labels of [{}, { 'skein.download-first': 'off' }, { 'skein.standby': '5s' }]) {
  test(`a returning site keeps its version until its job completes: ${JSON.stringify(labels)}`, async (t) => {
    const { shops, swarm, migrate, till, tills, reasons, release } = await deploy(labels)
    await shops.lose('b1', 'b2')
    await release(migrate, 'migrate:2')
    await release(till, 'till:2')
    swarm.behaviours.set('migrate:2', 'fail')
    await shops.reconnect()
    await shops.wait(30_000)
    t.deepEqual(tills(), ['a till:2', 'b till:1'])
    t.deepEqual(reasons(till), [
      'waiting at site b, because its dependency migrate has not completed',
    ])

    swarm.setAvailability(shops.running(till).at(-1)?.nodeId ?? '', 'drain')
    await shops.wait(30_000)
    t.deepEqual(tills(), ['a till:2', 'b till:1'], 'a replacement keeps the old version')

    swarm.behaviours.set('migrate:3', 'complete')
    await release(migrate, 'migrate:3')
    t.deepEqual(tills(), ['a till:2', 'b till:2'])
    t.deepEqual(reasons(till), [])
  })
}

test('a new site starts its services in order', async (t) => {
  const { shops, swarm, migrate, tills, reasons } = await deploy()
  swarm.behaviours.set('db:1', 'wait')
  shops.addNode('c1')
  await shops.wait(30_000)
  t.is(swarm.tasks(migrate).length, 2)
  t.is(tills().length, 2)
  t.deepEqual(reasons(migrate), ['waiting at site c, because its dependency db is not ready'])
  swarm.behaviours.set('db:1', 'run')
  await shops.wait(1_000)
  t.deepEqual(tills(), ['a till:1', 'b till:1', 'c till:1'])
})

test('a site that waits does not delay the later sites', async (t) => {
  const { shops, swarm, migrate, till, tills, release } = await deploy()
  for (const node of ['a1', 'a2']) swarm.setAvailability(node, 'pause')
  await release(migrate, 'migrate:2')
  await release(till, 'till:2')
  t.deepEqual(tills(), ['a till:1', 'b till:2'])
  swarm.behaviours.set('till:2', 'fail')
  for (const node of ['a1', 'a2']) swarm.setAvailability(node, 'active')
  await shops.wait(6_000)
  await shops.wait(6_000)
  t.is(tills()[0], 'a till:1', 'a failure is handled as in any late update')
})

test('a removed dependency holds an update, but no replacement or rollback', async (t) => {
  const { shops, swarm, migrate, till, tills, reasons, release } = await deploy()
  await release(till, 'till:2')
  swarm.write(removeService(swarm.store, migrate))
  await shops.lose(shops.running(till)[0]?.nodeId ?? '')
  await shops.reconnect()
  t.deepEqual(tills(), ['a till:2', 'b till:2'])
  swarm.updateService(till, (spec) => spec, true)
  await shops.wait(6_000)
  await release(till, 'till:3')
  t.deepEqual(tills(), ['a till:1', 'b till:1'])
  t.regex(reasons(till).join(), /at sites a.* b, because its dependency migrate does not exist/)
  await shops.update(till, (spec) => perSite({ ...spec, Labels: {} }, 1))
  t.deepEqual(tills(), ['a till:3', 'b till:3'])
})

test('a rollback does not release a site that has missed both of its specs', async (t) => {
  const { shops, swarm, migrate, till, tills, release } = await deploy()
  await shops.lose('b1', 'b2')
  await release(migrate, 'migrate:2')
  await release(till, 'till:2')
  await release(till, 'till:3')
  swarm.updateService(till, (spec) => spec, true)
  swarm.behaviours.set('migrate:2', 'fail')
  await shops.reconnect()
  await shops.wait(30_000)
  t.deepEqual(tills(), ['a till:2', 'b till:1'])
})
