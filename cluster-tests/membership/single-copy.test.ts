/** Cuts off two workers that hold leases. `on-demand/partition-contracts.test.ts` has more cases. */
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { Copies } from '../harness/copies.ts'
import { leaseTest } from '../harness/lease-test.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'

leaseTest(
  'a slot never runs twice in a partition, whether its daemon is killed or frozen',
  async (t) => {
    using hosts = new TestHosts('sktsc', '172.31.171', 3)
    await using swarm = await HostSwarm.formed(hosts, 3, { managers: 1 })
    const manager = swarm.node(0)
    const [killed, frozen] = [swarm.node(1), swarm.node(2)]
    await skeinOk(manager, 'node', 'update', '--availability', 'pause', manager.options.name)
    const copies = await Copies.create(swarm, 'db', [
      ...['--label', 'skein.partition=single:8s', '--replicas', '2'],
    ])
    for (const worker of [killed, frozen]) await copies.untilRunningOn([worker])
    await skeinOk(manager, 'node', 'update', '--availability', 'active', manager.options.name)

    for (const index of [1, 2]) hosts.setLink(index, 'down')
    await killed.kill('SIGKILL')
    frozen.signal('SIGSTOP')
    await copies.untilRunningOn([manager], 2)

    // A daemon that wakes up must not revive its task either.
    frozen.signal('SIGCONT')
    await until('the frozen daemon to notice that its task has ended', async () => {
      const containers = (await api(frozen.socket, 'GET', '/containers/json')) as unknown[]
      return containers.length === 0
    })
    await copies.untilRunningOn([manager], 2)
    for (const { from, seconds } of copies.gaps())
      t.log(`${from.hostname}: ${seconds.toFixed(2)} s`)
    t.true(copies.gaps().length >= 2)
    t.deepEqual(copies.overlaps(), [])
  },
)
