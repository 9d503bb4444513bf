/**
 * Creates a real partition: three hosts are network namespaces on one bridge, and one is
 * disconnected. The majority keeps working, the minority rejects writes but keeps its containers,
 * and all nodes agree once the partition heals.
 */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'

testRequiring('namespaces').serial(
  'a minority rejects writes but keeps its replicas, and all nodes agree after healing',
  async (t) => {
    using hosts = new TestHosts('skt-b', '172.31.77', 3)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(3)
    await swarm.loadImage()
    const first = swarm.node(0)
    await skeinOk(
      first,
      ...['service', 'create', '--detach', '--name', 'web', '--replicas', '3', IMAGE],
    )
    await swarm.untilRunning(first, 3)
    const leader = await swarm.leader()
    const index = swarm.daemons.indexOf(leader)
    const others = swarm.daemons.filter((daemon) => daemon !== leader)

    hosts.setLink(index, 'down')
    const next = await swarm.leader(others)
    await skeinOk(next, 'service', 'scale', '--detach', 'web=4')
    const rejected = await skein(leader, 'service', 'scale', '--detach', 'web=9')
    t.not(rejected.code, 0)
    t.regex(rejected.stderr, /does not have a leader|no answer from the leader/)
    await until('the majority to run four replicas', async () => {
      const down = (await swarm.nodes(next)).find((node) => node.Status.State === 'down')
      const running = await swarm.running(next)
      return down !== undefined && running.filter((task) => task.NodeID !== down.ID).length === 4
    })
    const minorityTasks = await swarm.running(leader)
    const started = minorityTasks.filter((task) => task.Status.ContainerStatus !== undefined)
    t.true(started.length > 0, 'the partitioned node must keep its tasks')

    hosts.setLink(index, 'up')
    await swarm.untilReady(next, 3)
    await until('all nodes to see the same four replicas', async () => {
      const views = await Promise.all(swarm.daemons.map((daemon) => swarm.running(daemon)))
      const ids = views.map((tasks) =>
        tasks
          .map((task) => task.ID)
          .toSorted()
          .join(' '),
      )
      return views[0]?.length === 4 && new Set(ids).size === 1
    })
    t.is(
      JSON.parse(await skeinOk(leader, 'service', 'inspect', 'web'))[0].Spec.Mode.Replicated
        .Replicas,
      4,
    )
  },
)
