/** The commands that detach from, attach to, cancel and roll back a deployment. */
import test, { type ExecutionContext } from 'ava'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { SHOP_NEEDS, Shop, startClient, startShopSwarm, stepsOf } from '../harness/shop.ts'
import { TestSwarm } from '../harness/swarm.ts'

const shopTest = testRequiring(...SHOP_NEEDS).serial
const hasPrerequisites = firstMissing(...SHOP_NEEDS) === undefined

const swarm = new TestSwarm(4, 53)
const [first, second] = [swarm.node(1), swarm.node(2)]

test.before(() => hasPrerequisites && startShopSwarm(swarm))
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

/** Deploys the versions in turn, and clears the log. */
async function deployed(t: ExecutionContext, name: string, ...versions: number[]): Promise<Shop> {
  const shop = new Shop(swarm, name)
  for (const version of versions) t.like(await shop.deploy(first, version).result, { code: 0 })
  shop.clearLog()
  return shop
}

shopTest('a rollback returns the services, config and secret, but runs no job', async (t) => {
  const shop = await deployed(t, 'rollback', 1, 2)
  const { code, stdout, stderr } = await skein(second, 'stack', 'rollback', shop.name)
  t.is(code, 0, stderr)
  t.regex(stdout + stderr, /migrations/)
  const withoutJob = stepsOf(1).filter((step) => !step.startsWith('migrate'))
  t.deepEqual(shop.log().toSorted(), withoutJob.toSorted())
  t.deepEqual(await shop.problems(second), [])
  t.is((await skeinOk(second, 'stack', 'history', shop.name)).match(/succeeded/g)?.length, 3)

  // The files of the version that was undone must not count as already deployed.
  shop.clearLog()
  t.like(await shop.deploy(first, 2).result, { code: 0 })
  t.deepEqual(
    shop.log().filter((step) => !step.startsWith('migrate')),
    stepsOf(2).filter((step) => !step.startsWith('migrate')),
  )
})

shopTest('--detach honours the gates, and attach gives the result', async (t) => {
  const shop = await deployed(t, 'detach', 1)
  const release = shop.hold('migrate', 2)
  t.like(await shop.deploy(first, 2, '--detach').result, { code: 0 })
  const attached = startClient(second, 'stack', 'attach', shop.name)
  await shop.untilLogged('migrate begins 2')
  t.like(await shop.untilDeployment(second, 2, 'running'), { Remaining: ['detach_app'] })
  release()
  t.like(await attached.result, { code: 0 })
  await shop.untilLogged('app ends 2')
  t.deepEqual(shop.log(), stepsOf(2))
})

for (const way of ['Ctrl-C', 'stack cancel']) {
  shopTest(`${way} leaves the migration running, and status reports the stack`, async (t) => {
    const shop = await deployed(t, way === 'Ctrl-C' ? 'interrupt' : 'cancel', 1)
    const release = shop.hold('migrate', 2)
    const client = shop.deploy(first, 2)
    await shop.untilLogged('migrate begins 2')
    if (way === 'Ctrl-C') await client.kill('SIGINT')
    else await skeinOk(second, 'stack', 'cancel', shop.name)
    t.not((await client.result).code, 0)
    await shop.untilDeployment(second, 2, 'cancelled')
    t.deepEqual(await shop.problems(second), ['deployment-incomplete'])
    t.not((await skein(second, 'stack', 'attach', shop.name)).code, 0)

    // The next deployment does not kill the migration either.
    const next = shop.deploy(second, 3)
    await until('the wait for the migration', async () => {
      return (await shop.untilDeployment(second, 3)).Wait?.For === 'migration'
    })
    release()
    t.like(await next.result, { code: 0 })
    t.deepEqual(shop.log(), [...stepsOf(2).slice(0, -2), ...stepsOf(3)])
    t.deepEqual(await shop.problems(second), [])
  })
}

shopTest('a rollback undoes a deployment that was cancelled halfway', async (t) => {
  const shop = await deployed(t, 'halfway', 1)
  shop.hold('db', 2)
  const client = shop.deploy(first, 2)
  await shop.untilLogged('db begins 2')
  await client.kill('SIGINT')
  t.like(await skein(second, 'stack', 'rollback', shop.name), { code: 0 })
  t.deepEqual(shop.log(), ['db begins 2', 'db begins 1', 'db ends 1'])
  t.deepEqual(await shop.problems(second), [])
})
