/** Follows the mutual TLS guide with the real Traefik. */
import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { GuideCluster, MACHINES } from '../guides/guide-cluster.ts'
import { LAPTOP } from '../guides/guide.ts'
import { TestHosts } from '../harness/hosts.ts'
import { runtimeImage, traefikImage } from '../harness/program-images.ts'

const GUIDE = 'mutual-tls.md'
const guideTest = testRequiring('root', 'namespaces', 'nftables', 'overlays', 'busybox', 'traefik')

guideTest('the mutual TLS guide works as typed', async (t) => {
  using hosts = new TestHosts('mtls', '198.51.100', MACHINES.length)
  await using cluster = await GuideCluster.create(hosts)
  await cluster.formSwarm()
  await cluster.follow(GUIDE, 'Before you begin')
  copyFileSync(join(ROOT, 'examples/mutual-tls/api.mjs'), join(cluster.home(LAPTOP), 'api.mjs'))
  cluster.hub.publishLayer('traefik:v3.7', traefikImage())
  cluster.hub.publishLayer('node:26-slim', runtimeImage('node'))
  for (const step of ['1.', '2.', '3.']) await cluster.follow(GUIDE, step)
  const pids = cluster.containerPids()
  await cluster.follow(GUIDE, '4.')

  t.deepEqual(cluster.containerPids(), pids)
  t.deepEqual(cluster.outputs('--retry-all-errors http://198.51.100.1:808').slice(-3), [
    'hello spiffe://example.org/shop/gateway\n',
    'refused spiffe://example.org/shop/reports\n',
    'hello spiffe://example.org/shop/gateway\n',
  ])
  t.regex(cluster.outputs('--head')[0] ?? '', /^HTTP\/1.1 500 /)
})
