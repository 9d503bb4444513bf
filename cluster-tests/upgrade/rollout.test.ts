/** Rolls out real executables. `on-demand/rollout.test.ts` has the longer scenarios. */
import test from 'ava'
import { launchedProgram } from '../harness/launched-program.ts'
import { Operator } from '../harness/rollouts.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { testBuild } from '../harness/test-builds.ts'

test('a broken release stops at the first node, and a good one upgrades all', async (t) => {
  const current = await testBuild('current')
  const [good, broken] = [await testBuild('relabelled'), await testBuild('exits')]
  const installed = () => ({ program: launchedProgram(current.path) })
  await using swarm = new TestSwarm(2, 190, [installed(), installed()])
  await swarm.start()
  await swarm.form(1)
  const operator = new Operator(swarm)
  const upgrade = (path: string): string => `swarm upgrade --monitor 200ms --release ${path}`
  await operator.expect(0, 'trust init')
  t.regex(await operator.expect(1, upgrade(good.path)), /is not signed/)
  await operator.expect(0, `trust sign --release ${good.path} --release ${broken.path}`)

  const reason = new RegExp(`n2 rolled back to ${current.version}: .*3`)
  t.regex(await operator.expect(1, upgrade(broken.path)), reason)
  t.regex((await operator.run('status')).stdout, reason)
  t.regex(await operator.expect(0, 'audit'), reason)

  const output = await operator.expect(0, upgrade(good.path))
  t.regex(output, /n2: upgraded[^]*n1: upgraded[^]*runs on 2 of 2 nodes[^]*with one manager/)
  t.deepEqual(await operator.versions(), { n1: good.version, n2: good.version })
})
