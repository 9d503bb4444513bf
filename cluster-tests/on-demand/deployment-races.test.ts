/** Two CI jobs deploy different versions of one project at the same time, through two managers. */
import test from 'ava'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { SHOP_NEEDS, Shop, startClient, startShopSwarm, stepsOf } from '../harness/shop.ts'
import { TestSwarm } from '../harness/swarm.ts'

const shopTest = testRequiring(...SHOP_NEEDS).serial
const buildTest = testRequiring(...SHOP_NEEDS, 'overlays', 'buildah').serial
const hasPrerequisites = firstMissing(...SHOP_NEEDS) === undefined

const RACES = 20
const BUILD_RACES = 2

const swarm = new TestSwarm(4, 52)

test.before(() => hasPrerequisites && startShopSwarm(swarm))
test.after.always(() => hasPrerequisites && swarm[Symbol.asyncDispose]())

/** Returns the log that the versions give if they are deployed one after the other. */
function serialLog(shop: Shop, versions: readonly number[]): string[] {
  const position = (version: number): number => shop.log().indexOf(`db begins ${version}`)
  return versions.toSorted((a, b) => position(a) - position(b)).flatMap(stepsOf)
}

shopTest(`two deployments that race ${RACES} times never mix their versions`, async (t) => {
  const shop = new Shop(swarm, 'shop')
  let waits = 0
  for (let race = 0; race < RACES; race += 1) {
    shop.clearLog()
    const versions = [2 * race + 1, 2 * race + 2]
    const results = await Promise.all(
      versions.map((version) => shop.deploy(swarm.node(version % 3), version).result),
    )
    for (const { code, stderr } of results) t.is(code, 0, stderr)
    t.deepEqual(shop.log(), serialLog(shop, versions))
    if (results.some(({ stdout }) => stdout.includes('Waiting for deployment'))) waits += 1
  }
  t.log(`one of the two had to wait in ${waits} races`)
  t.true(waits > RACES / 2)
  t.deepEqual(await shop.problems(swarm.node(0)), [])
})

buildTest('two deployments that build the same image name each run their own build', async (t) => {
  const shop = new Shop(swarm, 'built')
  for (let race = 0; race < BUILD_RACES; race += 1) {
    shop.clearLog()
    const versions = [2 * race + 1, 2 * race + 2]
    const results = await Promise.all(
      versions.map((version) => {
        const file = shop.write(version, { isBuilt: true })
        return startClient(swarm.node(0), 'deploy', '-c', file).result
      }),
    )
    // A client may notice that the other has taken the name, and must then change nothing.
    const deployed = versions.filter((_, index) => results[index]?.code === 0)
    t.log(`deployed ${deployed.join(' and ')}`)
    t.not(deployed.length, 0, results[0]?.stderr)
    t.deepEqual(shop.log(), serialLog(shop, deployed))
  }
})
