/** Follows the guide "Run a small site" as typed. */
import { skein, skeinOk } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { GuideCluster, MACHINES } from '../guides/guide-cluster.ts'
import { LAPTOP } from '../guides/guide.ts'
import { TestHosts } from '../harness/hosts.ts'
import { SITE_NEEDS } from '../harness/site.ts'

const GUIDE = 'small-sites.md'
const guideTest = testRequiring(...SITE_NEEDS, 'keepalived').serial

guideTest('the commands of the guide to small sites work as typed', async (t) => {
  using hosts = new TestHosts('sites', '198.51.100', MACHINES.length)
  // The laptop also acts as the router.
  hosts.run(MACHINES.indexOf(LAPTOP), 'ip', 'addr', 'add', '198.51.100.254/24', 'dev', 'eth0')
  await using cluster = await GuideCluster.create(hosts)
  const first = cluster.daemon('node1')
  for (const heading of ['One machine', 'Two machines']) {
    await cluster.follow(GUIDE, heading)
  }
  const single = ['service', 'update', '--label-add', 'skein.partition=single', 'journal_app']
  t.regex((await skein(first, ...single)).stderr, /standby.*single/)

  hosts.setLink(0, 'down')
  await cluster.cutPower(first)
  await cluster.follow(GUIDE, 'Lose a machine')
  t.deepEqual(cluster.outputs('curl'), ['started on node1\nstarted on node2\n'])
  // The guide assumes that clients use node2 for a while, so that its data continues.
  const requests = ['--rate', '10/s', 'http://198.51.100.50:8080/?[1-150]']
  hosts.run(MACHINES.indexOf(LAPTOP), 'curl', '-fsS', ...requests)

  hosts.setLink(0, 'up')
  await first.start()
  await cluster.follow(GUIDE, 'When the machine returns')
  await cluster.follow(GUIDE, 'Three machines')
  t.regex(cluster.outputs('node ls').at(-1) ?? '', /node3 +Ready +Drain/)
  const page = await skeinOk(first, 'exec', 'journal_app.1', 'cat', '/data/index.html')
  t.deepEqual(page.match(/node\d/g), ['node1', 'node2', 'node1'])
})
