/** Upgrades the two nodes of a floating address from 0.4.0, which does not compare ports. */
import { skeinOk } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { FloatingSite } from '../harness/floating-site.ts'
import { supervisorsOf } from '../harness/keepalived.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE } from '../harness/swarm.ts'

const release = earlierRelease('0.4.0')
const upgradeTest = testUnless(
  'need' in release ? release : firstMissing('namespaces', 'nftables', 'keepalived', 'ipv6'),
)

upgradeTest('an address follows its ports once both nodes are upgraded', async (t) => {
  const program = defined('command' in release ? release : undefined, 'release 0.4.0')
  await using site = new FloatingSite('sktff', '172.30.64', [{ program }, { program }])
  const { manager, swarm } = site
  await site.start()
  await swarm.loadImage()
  const flags = ['--constraint=node.hostname==n2', '-p=mode=host,published=8080,target=80']
  await skeinOk(manager, 'service', 'create', ...flags, IMAGE)
  await site.untilListed(0, 'holder', 'backup')
  const before = await Promise.all(swarm.daemons.map(supervisorsOf))

  await manager.upgrade()
  await site.untilStatus(/no reachable replica on 8080\/tcp.*upgrade n2/)
  t.true(site.isHeldBy(0))
  await swarm.node(1).upgrade()
  await site.untilHeldBy(1)
  t.deepEqual(await Promise.all(swarm.daemons.map(supervisorsOf)), before)
})
