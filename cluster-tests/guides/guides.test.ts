/** Follows the introductory guides as a reader would, on the machines of `guide-cluster.ts`. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { TestHosts } from '../harness/hosts.ts'
import { GuideCluster, MACHINES } from './guide-cluster.ts'
import { NODES } from './guide.ts'

const PREREQUISITES = ['root', 'namespaces', 'nftables', 'overlays', 'busybox', 'openssl'] as const
const guideTest = testRequiring(...PREREQUISITES).serial
const buildGuideTest = testRequiring(...PREREQUISITES, 'buildah').serial

guideTest('the commands of the first two guides work as typed', async (t) => {
  using hosts = new TestHosts('guide', '198.51.100', MACHINES.length)
  await using cluster = await GuideCluster.create(hosts)

  await cluster.formSwarm()
  t.is(
    cluster
      .outputs('skein node ls')
      .at(-1)
      ?.match(/\bReady\b/g)?.length,
    3,
  )
  const [replicas = ''] = cluster.outputs('skein ps')
  for (const node of NODES) t.regex(replicas, new RegExp(`hello\\.\\d +busybox:1.37 +${node} +Up`))
  t.regex(cluster.outputs('curl')[0] ?? '', /^replica \w+ on node\d$/m)

  await cluster.follow('deploy.md')
  const images = cluster
    .outputs('skein stack services')
    .map((table) => /demo_web .* 2\/2 +(\S+)/.exec(table)?.[1])
  t.deepEqual(images, ['busybox:1.36', 'busybox:1.37', 'busybox:1.36'])
  t.regex(cluster.outputs('skein logs')[0] ?? '', /replica \w+ on node\d/)
  const history = cluster.outputs('history.txt').at(-1) ?? ''
  t.regex(history, /replica \w+ on node\d/)
  t.notRegex(history, /web is down/)
})

buildGuideTest('the commands of the build guide work as typed (long)', async (t) => {
  using hosts = new TestHosts('guide', '198.51.100', MACHINES.length)
  await using cluster = await GuideCluster.create(hosts)

  await cluster.formSwarm()
  await cluster.follow('build.md')
  t.deepEqual(
    cluster.outputs(':8000/').map((answer) => answer.trim()),
    ['Hello from version 1', 'Ahoy from version 1', 'Hello from version 1', 'Ahoy from version 2'],
  )
  t.regex(cluster.outputs('system df')[0] ?? '', /^Build Cache +[1-9]/m)
  t.regex(cluster.outputs('builder prune')[0] ?? '', /^Total reclaimed space: [1-9]/m)
})
