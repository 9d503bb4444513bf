/** Tests the label `skein.volumes=pin` in a swarm that still has a 0.2.0 daemon. */
import { testUnless } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const release = earlierRelease('0.2.0')
const upgradeTest = testUnless('need' in release ? release : undefined).serial

upgradeTest('volume pinning is rejected until the last 0.2.0 node is upgraded', async (t) => {
  if ('need' in release) return
  await using swarm = new TestSwarm(2, 131, [{ program: release }])
  const [old, current] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  const create = ['service', 'create', '-d', '--replicas=0', '--mount', 'src=db,dst=/data']
  await skeinOk(current, ...create, '--name', 'db', IMAGE)
  const pin = ['service', 'update', '-d', '--label-add', 'skein.volumes=pin', 'db']
  const accept = ['service', 'accept-volumes', 'db']
  for (const args of [[...create, '--label', 'skein.volumes=pin', IMAGE], pin, accept]) {
    const { stderr } = await skein(current, ...args)
    t.regex(stderr, /needs Skein 0\.3\.0 or later on every node: n1 \(runs Skein 0\.2\.0\)/)
  }
  await old.upgrade()
  await until('the pin to be accepted', async () => (await skein(current, ...pin)).code === 0)
})
