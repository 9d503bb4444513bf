/** Kills the client, and separately the leader, at each step of a deployment with a migration. */
import test from 'ava'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { SHOP_NEEDS, Shop, startShopSwarm, stepsOf } from '../harness/shop.ts'
import type { Client, ShopService } from '../harness/shop.ts'
import { TestSwarm } from '../harness/swarm.ts'

const shopTest = testRequiring(...SHOP_NEEDS).serial
const hasPrerequisites = firstMissing(...SHOP_NEEDS) === undefined

const swarm = new TestSwarm(4, 51)
const managers = swarm.daemons.slice(0, 3)

test.before(() => hasPrerequisites && startShopSwarm(swarm))
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

/** A deployment that has reached a step. Version 1 was deployed before it. */
interface Reached {
  readonly client: Client
  /** The versions that are in flight, in their order. The client's is the last. */
  readonly versions: readonly number[]
  readonly release?: () => void
}

type Step = (shop: Shop, manager: Daemon) => Promise<Reached>

const during =
  (service: ShopService): Step =>
  async (shop, manager) => {
    const release = shop.hold(service, 2)
    const client = shop.deploy(manager, 2)
    await shop.untilLogged(`${service} begins 2`)
    return { client, versions: [2], release }
  }

const STEPS: Readonly<Record<string, Step>> = {
  async 'while it is queued behind another'(shop, manager) {
    const first = await during('migrate')(shop, manager)
    const client = shop.deploy(manager, 3)
    await shop.untilDeployment(manager, 3, 'queued')
    return { ...first, client, versions: [2, 3] }
  },
  async 'right after its submission'(shop, manager) {
    const client = shop.deploy(manager, 2)
    await shop.untilDeployment(manager, 2)
    return { client, versions: [2] }
  },
  'while it waits for the database': during('db'),
  'during the migration': during('migrate'),
  async 'just after the migration'(shop, manager) {
    const { release, ...reached } = await during('migrate')(shop, manager)
    release?.()
    await shop.untilLogged('migrate ends 2')
    return reached
  },
  'during the update of the app': during('app'),
}

for (const [index, [moment, reach]] of Object.entries(STEPS).entries()) {
  for (const victim of ['client', 'leader']) {
    shopTest(`a deployment finishes if the ${victim} is killed ${moment}`, async (t) => {
      const shop = new Shop(swarm, `${victim}${index}`)
      const leader = await swarm.leader(managers)
      const follower = defined(
        managers.find((manager) => manager !== leader),
        'a follower',
      )
      t.like(await shop.deploy(follower, 1).result, { code: 0 })
      shop.clearLog()

      const { client, versions, release } = await reach(shop, follower)
      await (victim === 'client' ? client : leader).kill('SIGKILL')
      if (victim === 'leader') t.teardown(() => leader.start())
      release?.()

      await shop.untilDeployment(follower, 1 + versions.length, 'succeeded')
      t.deepEqual(shop.log(), versions.flatMap(stepsOf))
      t.true((await shop.history(follower)).every(({ State }) => State === 'succeeded'))
      t.like(await client.result, { code: victim === 'client' ? 128 : 0 })
      t.deepEqual(await shop.problems(follower), [])
    })
  }
}

shopTest('a client reconnects when its manager, the leader, is killed and returns', async (t) => {
  const shop = new Shop(swarm, 'reconnect')
  const leader = await swarm.leader(managers)
  const { client, release } = await during('migrate')(shop, leader)
  await leader.kill('SIGKILL')
  await leader.start()
  release?.()
  t.like(await client.result, { code: 0 })
  t.deepEqual(shop.log(), stepsOf(2))
})
