/** Follows the whole guide to policies and signing as a reader would. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { GuideCluster, MACHINES } from '../guides/guide-cluster.ts'
import { TestHosts } from '../harness/hosts.ts'

const test = testRequiring('root', 'namespaces', 'nftables', 'overlays', 'busybox', 'cosign')

test('the commands of the signing guide work as typed', async (t) => {
  using hosts = new TestHosts('sign', '198.51.100', MACHINES.length)
  await using cluster = await GuideCluster.create(hosts)
  cluster.configure('node1', 'SKEIN_REGISTRY_LISTEN', '127.0.0.1:5000')
  // Keep cosign from prompting, and from writing to the real home directory.
  const home = cluster.home('node1')
  Object.assign(process.env, {
    COSIGN_PASSWORD: '',
    HOME: home,
    DOCKER_CONFIG: home,
    TUF_ROOT: home,
  })

  await cluster.formSwarm()
  await cluster.follow('policy-and-signing.md')
  const output = (command: string): string => cluster.outputs(command).join('')
  t.regex(output('trust verify'), /^nginx:alpine@sha256:\w+ is signed by the trust repository$/m)
  t.regex(output('--name unsigned'), /not signed in the trust repository.*\nrefused\n$/s)
  t.is(output('service rm cosigned'), 'cosigned\n')
  t.regex(output('trust ls'), /^nginx:alpine .* revoked .* remote code execution$/m)
  t.regex(output('trust info'), /Revoked digests: 1\n.*Root version: +2\n.*2 of 3/s)
})
