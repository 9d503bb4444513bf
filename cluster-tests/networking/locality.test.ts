/** Tests `skein.locality` with real daemons. `ipvs/locality-case.ts` covers IPVS. */
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { CLIENT, LocalityCheck, REPLICA_NODES } from '../harness/locality.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { resolve } from '../harness/task-dns.ts'

const CALLER = 2

const test = testRequiring('root', 'namespaces', 'nftables', 'busybox')

for (const [balancer, isLong] of [
  ['nftables', false],
  ['nftables', true],
  ['userspace', true],
] as const) {
  const title = isLong ? 'falls back to another site and returns (long)' : 'follows the site labels'
  test(`${balancer} ${title}`, async (t) => {
    using hosts = new TestHosts('skt-L', '172.31.139', CLIENT + 1)
    const settings = [...REPLICA_NODES, { name: 'caller', env: { SKEIN_BALANCER: balancer } }]
    await using swarm = new HostSwarm(hosts, settings.length, settings)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    using check = new LocalityCheck(t, swarm)
    await check.deploy(hosts, {
      name: 'caller',
      addresses: [at(hosts.addresses, CALLER), at(hosts.addresses6, CALLER)],
      hasVirtualAddresses: balancer === 'nftables',
    })
    await check.checkLabels()
    if (isLong) return await check.checkFallback(hosts)
    const till = at(await runningTasks(swarm.node(0), 'till'), 0)
    const counts = ['tasks.db', 'peers.db'].map((name) => resolve(till, name).length)
    t.deepEqual(counts, [1, 2])
  })
}
