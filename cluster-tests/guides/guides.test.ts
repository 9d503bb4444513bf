/** Follows the introductory guides as a reader would, on the machines of `guide-cluster.ts`. */
import { join } from 'node:path'
import test from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { ROOT, SKEIN, run } from '../../scripts/daemon-process.ts'
import { TestHosts } from '../harness/hosts.ts'
import { GuideCluster, MACHINES } from './guide-cluster.ts'
import { NODES } from './guide.ts'

const PREREQUISITES = ['root', 'namespaces', 'nftables', 'overlays', 'busybox'] as const
const guideTest = testRequiring(...PREREQUISITES).serial
const buildGuideTest = testRequiring(...PREREQUISITES, 'buildah').serial

guideTest('the commands of the first two guides work as typed', async (t) => {
  using hosts = new TestHosts('guide', '198.51.100', MACHINES.length)
  await using cluster = new GuideCluster(hosts)

  await cluster.follow('first-swarm.md')
  t.is(cluster.outputs('skein node ls')[0]?.match(/\bReady\b/g)?.length, 3)
  const [replicas = ''] = cluster.outputs('skein ps')
  for (const node of NODES) t.regex(replicas, new RegExp(`hello\\.\\d +hello:1 +${node} +Up`))
  t.regex(cluster.outputs('curl')[0] ?? '', /^replica \w+ on node\d$/m)

  await cluster.follow('deploy-a-stack.md')
  const images = cluster
    .outputs('skein stack services')
    .map((table) => /demo_web .* 2\/2 +(\S+)/.exec(table)?.[1])
  t.deepEqual(images, ['hello:1', 'hello:2', 'hello:1'])
  t.regex(cluster.outputs('skein logs')[0] ?? '', /replica \w+ on node\d/)
  const history = cluster.outputs('history.txt').at(-1) ?? ''
  t.regex(history, /replica \w+ on node\d/)
  t.notRegex(history, /web is down/)
})

buildGuideTest('the commands of the build guide work as typed (long)', async (t) => {
  using hosts = new TestHosts('guide', '198.51.100', MACHINES.length)
  await using cluster = new GuideCluster(hosts)

  await cluster.follow('first-swarm.md')
  await cluster.follow('build-and-deploy.md')
  t.deepEqual(
    cluster.outputs(':8000/').map((answer) => answer.replace(/ on \w+\n$/, '')),
    ['Hello from version 1', 'Ahoy from version 1', 'Hello from version 1', 'Ahoy from version 2'],
  )
  t.regex(cluster.outputs('system df')[0] ?? '', /^Build Cache +[1-9]/m)
  t.regex(cluster.outputs('builder prune')[0] ?? '', /^Total reclaimed space: [1-9]/m)
})

test('the stack files of the HTTPS guide merge into one proxy without warnings', async (t) => {
  const files = ['stack', 'acme'].flatMap((name) => [
    '-c',
    join(ROOT, `examples/https/${name}.yml`),
  ])
  const env = { ACME_EMAIL: 'admin@example.org', DOMAIN: 'example.org' }
  const { code, stdout, stderr } = await run(SKEIN, ['stack', 'config', ...files], { env })
  t.deepEqual({ code, stderr }, { code: 0, stderr: '' })
  t.regex(stdout, /Host\(`blog\.example\.org`\)/)
  t.regex(stdout, /ACME_EMAIL: admin@example\.org[^]*TRAEFIK_PROVIDERS_SWARM_NETWORK: proxy/)
})
