/** Deploys before and after a swarm switches from format 4 to the one that records deployments. */
import { randomBytes } from 'node:crypto'
import { until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { Office, shopStack, stackState } from '../harness/channels.ts'
import { earlierRelease } from '../harness/releases.ts'
import { TestSwarm } from '../harness/swarm.ts'

const oldRelease = earlierRelease('0.4.0')
const test = testUnless('need' in oldRelease ? oldRelease : firstMissing('root', 'mounts'))

test('bundles and channels work with a 0.4.0 node, and are recorded without it', async (t) => {
  await using swarm = new TestSwarm(3, 185, [{ program: oldRelease }, { program: oldRelease }, {}])
  const [site, worker, builder] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  const office = new Office(swarm.directory, builder)
  await Promise.all([swarm.start(), office.createKeys()])
  await office.succeed(site, 'swarm init')
  await swarm.join(worker, 'worker')
  await swarm.untilReady(site, 2)
  await office.buildImage(randomBytes(100_000))
  for (const version of [1, 2, 3, 4])
    await office.create(String(version), shopStack(version, { migration: version === 2 ? 1 : 0 }))
  office.write('site.env', 'SITE=north\nTOKEN=token\n')

  // This client runs the steps against the old daemon.
  const values = '--root @root.json --env-file @site.env'
  t.regex(await office.succeed(site, `bundle apply ${values} @1.skein`), /Stack shop converged/)
  await site.upgrade()
  await swarm.untilReady(site, 2)
  t.regex(await office.fail(site, 'stack history shop'), /once all of its nodes run Skein 0\.5\.0/)

  const first = await stackState(site)
  await office.publish('@stable @2.skein')
  const follow = `bundle follow @stable ${values} --schedule 0~0~29~2~*`
  t.regex(await office.fail(site, follow), /failed and was rolled back: shop_migrate/)
  t.deepEqual(await stackState(site), first)
  await office.publish('@stable @3.skein')
  t.regex(await office.succeed(site, 'bundle check shop'), /was applied/)
  const third = await stackState(site)

  await worker.upgrade()
  await until('the switch', async () => {
    const { text } = await office.attempt(site, 'stack history shop')
    return text.includes('is on record') || undefined
  })
  await office.publish('@stable @4.skein')
  t.regex(await office.succeed(site, 'bundle check shop'), /was applied/)
  t.regex(
    await office.succeed(site, 'stack history shop'),
    /channel shop +bundle follow +succeeded/,
  )
  t.regex(await office.succeed(site, 'stack rollback shop'), /skein bundle pause shop/)
  t.deepEqual(await stackState(site), third)
})
