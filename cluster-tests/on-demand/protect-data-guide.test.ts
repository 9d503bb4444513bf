/** Follows the guide "Protect your data" as typed. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { GuideCluster, MACHINES } from '../guides/guide-cluster.ts'
import { TestHosts } from '../harness/hosts.ts'

const GUIDE = 'protect-data.md'
const guideTest = testRequiring('root', 'namespaces', 'nftables', 'overlays', 'busybox').serial

guideTest('the commands of the volume guide work as typed', async (t) => {
  using hosts = new TestHosts('volumes', '198.51.100', MACHINES.length)
  await using cluster = await GuideCluster.create(hosts)
  await cluster.formSwarm()

  await cluster.follow(GUIDE, 'Never start empty')
  await cluster.follow(GUIDE, 'Keep a copy')
  await cluster.follow(GUIDE, 'Drain a node')
  t.regex(
    cluster.outputs('--dry-run')[0] ?? '',
    /journal_app\.1 from node\d to node\d, with volume/,
  )
  const [log = ''] = cluster.outputs('cat /data/log')
  const [first, second = ''] = log.match(/node\d/g) ?? []
  t.regex(`${first} ${second}`, /^(node2 node3|node3 node2)$/)

  await cluster.cutPower(cluster.daemon(second))
  await cluster.follow(GUIDE, 'Lose a node')
  await cluster.daemon(second).start()
  await cluster.follow(GUIDE, 'When the node returns')
  t.regex(
    cluster.outputs('set aside')[0] ?? '',
    new RegExp(`${second} \\(volume journal_data-kept-`),
  )
})
