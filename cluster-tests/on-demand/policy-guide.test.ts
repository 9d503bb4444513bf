/** Follows the policy guide up to its part on signing, and then exports the audit log. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { GuideCluster, MACHINES } from '../guides/guide-cluster.ts'
import { LAPTOP } from '../guides/guide.ts'
import { TestHosts } from '../harness/hosts.ts'

const test = testRequiring('root', 'namespaces', 'nftables', 'overlays', 'busybox').serial

test('the commands of the policy guide work as typed', async (t) => {
  using hosts = new TestHosts('policy', '198.51.100', MACHINES.length)
  await using cluster = await GuideCluster.create(hosts)
  await cluster.formSwarm()
  for (const step of ['1.', '2.']) await cluster.follow('policy-and-signing.md', step)
  await cluster.follow('reference/access.md', 'Audit log')
  await cluster.perform(LAPTOP, 'scp export-audit.sh root@198.51.100.1:')
  await cluster.perform('node1', 'timeout 3 sh export-audit.sh; wc -l audit.jsonl')

  const [trial = '', final] = cluster.outputs('policy check')
  t.regex(trial, /^service +shop_web +bind-mounts +warn +\S+Mounts\[0\]\.Source +mounting /m)
  t.is(final, 'No violations.\n')
  t.is(
    cluster.outputs('policy apply').at(-1),
    'Applied the policy:\n  admission.bind-mounts changed to enforce\n  network.database added as enforce\n',
  )
  t.deepEqual(cluster.outputs('--name probe'), ['exit status 1\n', 'exit status 125\n'])
  const [allowed = '', refused] = cluster.outputs('http://db/')
  t.is(allowed, 'Welcome\n')
  t.is(refused, 'exit status 1\n')
  const [audit = ''] = cluster.outputs('skein audit')
  t.regex(audit, /service probe refused by host-network[^]*container probe refused by privileged/)
  t.regex(cluster.outputs('wc -l')[0] ?? '', /^[1-9]\d* audit.jsonl/)
})
