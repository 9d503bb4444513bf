/** Delivers releases of Skein in bundles, to a node that runs a real executable. */
import { statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import ava, { type ExecutionContext } from 'ava'
import { until } from '../../scripts/daemon-process.ts'
import { launchedProgram } from '../harness/launched-program.ts'
import { Operator } from '../harness/rollouts.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { testBuild } from '../harness/test-builds.ts'

const test = ava.serial

async function startSite(t: ExecutionContext) {
  const [current, next] = [await testBuild('current'), await testBuild('relabelled')]
  const swarm = new TestSwarm(1, 195, [{ program: launchedProgram(current.path) }])
  t.teardown(() => swarm[Symbol.asyncDispose]())
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const operator = new Operator(swarm)
  const path = (name: string): string => join(swarm.directory, name)
  return { current, next, operator, path }
}

test('a bundle upgrades the site, with only the chunks that differ from its release', async (t) => {
  const { current, next, operator, path } = await startSite(t)
  writeFileSync(
    path('stack.yml'),
    `services: { web: { image: "${IMAGE}", deploy: { replicas: 0 } } }`,
  )
  const create = `bundle create -c ${path('stack.yml')} --name shop`
  const [first, second, third] = [path('1.skein'), path('2.skein'), path('3.skein')]
  await operator.expect(0, 'trust init')
  await operator.expect(0, `${create} -o ${first} --release ${current.path}`)
  await operator.expect(0, `${create} -o ${second} --release ${next.path} --since ${first}`)
  await operator.expect(0, `${create} -o ${third} --release ${next.path} --since ${second}`)
  t.log(`full: ${statSync(first).size} bytes; update: ${statSync(second).size} bytes`)
  t.true(statSync(second).size < 0.02 * statSync(first).size)

  t.regex(await operator.expect(0, `bundle apply ${first}`), /Skipping the bundle's release/)
  t.regex(await operator.expect(1, `bundle apply ${third}`), /builds on the release in bundle shop/)
  await operator.expect(0, `bundle apply ${second} --skip-release`)
  t.deepEqual(await operator.versions(), { n1: current.version })
  t.log(await operator.expect(0, `bundle apply ${second}`))
  t.deepEqual(await operator.versions(), { n1: next.version })
  t.regex(await operator.expect(0, `bundle apply ${second}`), /No changes.*Skipping/s)
})

test('a channel rolls out the release in its bundle', async (t) => {
  const { next, operator, path } = await startSite(t)
  const [stack, bundle, channel] = [path('stack.yml'), path('shop.skein'), path('stable')]
  writeFileSync(stack, `services: { web: { image: "${IMAGE}", deploy: { replicas: 0 } } }`)
  await operator.expect(0, 'trust init')
  await operator.expect(0, `bundle create -c ${stack} -o ${bundle} --release ${next.path}`)
  await operator.expect(0, `bundle publish ${channel} ${bundle}`)
  t.regex(await operator.expect(0, `bundle follow ${channel}`), /the upgrade to .* has started/)
  await until(
    'the upgrade',
    async () => (await operator.versions())['n1'] === next.version || undefined,
    120_000,
  )
  t.regex(await operator.expect(0, 'bundle check shop'), /is up to date/)
})
