/** Follows the mutual TLS example of docs/reference/identity.md with the real Traefik. */
import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { GuideCluster, MACHINES } from '../guides/guide-cluster.ts'
import { LAPTOP } from '../guides/guide.ts'
import { TestHosts } from '../harness/hosts.ts'
import { runtimeImage, traefikImage } from '../harness/program-images.ts'

const DEPLOY = 'skein deploy --compose-file stack.yml shop'
const GATEWAY = 'http://198.51.100.1:8080/'
const guideTest = testRequiring('root', 'namespaces', 'nftables', 'overlays', 'busybox', 'traefik')

guideTest('the mutual TLS example works as typed', async (t) => {
  using hosts = new TestHosts('mtls', '198.51.100', MACHINES.length)
  await using cluster = await GuideCluster.create(hosts)
  await cluster.formSwarm()
  copyFileSync(join(ROOT, 'examples/mutual-tls/api.mjs'), join(cluster.home(LAPTOP), 'api.mjs'))
  cluster.hub.publishLayer('traefik:v3.7', traefikImage())
  cluster.hub.publishLayer('node:26-slim', runtimeImage('node'))
  await cluster.follow('reference/identity.md', 'Example')

  // A gateway that expects another server ends the handshake.
  await cluster.perform(LAPTOP, `SERVER=db ${DEPLOY}`)
  await cluster.perform(LAPTOP, `curl --head ${GATEWAY}`)
  await cluster.perform(LAPTOP, DEPLOY)

  // A rotation reaches the running programs without restarting them.
  const pids = cluster.containerPids()
  await cluster.perform(LAPTOP, 'skein identity rotate --force')
  await cluster.perform(
    LAPTOP,
    `curl --fail --retry 20 --retry-delay 1 --retry-all-errors ${GATEWAY}`,
  )

  t.deepEqual(cluster.containerPids(), pids)
  t.deepEqual(cluster.outputs('--retry-all-errors http://198.51.100.1:808').slice(-3), [
    'hello spiffe://example.org/shop/gateway\n',
    'refused spiffe://example.org/shop/reports\n',
    'hello spiffe://example.org/shop/gateway\n',
  ])
  t.regex(cluster.outputs('--head')[0] ?? '', /^HTTP\/1.1 500 /)
})
