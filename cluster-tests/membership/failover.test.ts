/** Kills daemons one at a time and all at once. Services and acknowledged state must survive. */
import test from 'ava'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { distinctResponses, fetchText } from '../harness/http.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { createWeb, nodeIdOf, pids } from '../harness/web.ts'

test.serial(
  'a published port responds on every node and balances across all replicas (long)',
  async (t) => {
    await using swarm = new TestSwarm(3, 21)
    await swarm.start()
    await swarm.form(1)
    const tasks = await createWeb(swarm, 3, 8021)
    t.is(new Set(tasks.map((task) => task.NodeID)).size, 3, 'each node must have one replica')
    for (const daemon of swarm.daemons) {
      await until(`three replicas through ${daemon.host}`, async () => {
        return (await distinctResponses(daemon.host, 8021, 6)).size === 3
      })
    }
  },
)

test.serial('the replicas of a killed worker are rescheduled (long)', async (t) => {
  await using swarm = new TestSwarm(3, 23)
  await swarm.start()
  await swarm.form(1)
  await createWeb(swarm, 3, 8023)
  const first = swarm.node(0)
  await skeinOk(first, 'network', 'create', 'back')
  const createBrief = ['service', 'create', '--detach', '--name', 'brief', '--network', 'back']
  await skeinOk(first, ...createBrief, '--replicas', '3', IMAGE)
  await swarm.untilRunning(first, 6)
  const victim = swarm.node(2)
  const victimId = await nodeIdOf(victim)
  const killedAt = performance.now()
  await victim.kill('SIGKILL')
  await skeinOk(first, 'service', 'rm', 'brief')
  await until('the replicas to be rescheduled', async () => {
    const running = await swarm.running(first)
    return running.length === 3 && running.every((task) => task.NodeID !== victimId)
  })
  const seconds = (performance.now() - killedAt) / 1000
  t.log(`replaced after ${seconds.toFixed(1)} s`)
  await until('the network to be free', async () => {
    return (await skein(first, 'network', 'rm', 'back')).code === 0
  })
  t.is(swarm.containerPids([victim]).length, 2, 'its containers must keep running')
  await victim.start()
  await swarm.untilReady(first, 3)
  await until('the worker to stop its replaced and removed tasks', async () => {
    const tasks = (await swarm.tasks(first)).filter((task) => task.NodeID === victimId)
    const isStopped = tasks.every((task) => task.Status.State !== 'running')
    return isStopped && swarm.containerPids([victim]).length === 0
  })
})

test.serial('containers survive a daemon crash and the new daemon adopts them', async (t) => {
  await using swarm = new TestSwarm(1, 24)
  await swarm.start()
  await swarm.form(1)
  const [daemon] = swarm.daemons
  if (daemon === undefined) return
  const before = pids(await createWeb(swarm, 3, 8024))
  await daemon.kill('SIGKILL')
  for (const pid of before)
    t.notThrows(() => process.kill(pid, 0), 'the container must keep running')
  await daemon.start()
  await until('a response', () => fetchText(daemon.host, 8024))
  const after = pids(await swarm.untilRunning(daemon, 3))
  t.deepEqual(after, before)
  process.kill(after[0] ?? 0, 'SIGKILL')
  await until('the killed container to be replaced', async () => {
    const running = await swarm.running(daemon)
    return running.length === 3 && !pids(running).includes(after[0] ?? 0)
  })
})

test.serial(
  'nodes, services, tokens and replicas survive killing all daemons at once (long)',
  async (t) => {
    await using swarm = new TestSwarm(3, 25)
    await swarm.start()
    await swarm.form(3)
    await createWeb(swarm, 3, 8025)
    const first = swarm.node(0)
    const captureState = async (): Promise<object> => ({
      nodes: (await swarm.nodes(first)).map((node) => node.ID),
      services: await skeinOk(first, 'service', 'ls', '--quiet'),
      worker: await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker'),
      manager: await skeinOk(first, 'swarm', 'join-token', '--quiet', 'manager'),
    })
    const before = await captureState()
    await Promise.all(swarm.daemons.map((daemon) => daemon.kill('SIGKILL')))
    for (const pid of swarm.containerPids()) process.kill(pid, 'SIGKILL')
    await swarm.start()
    await swarm.leader()
    t.deepEqual(await captureState(), before)
    await swarm.untilRunning(first, 3)
    for (const daemon of swarm.daemons) {
      await until('a response', () => fetchText(daemon.host, 8025))
    }
  },
)

test.serial(
  'without a quorum, writes fail with a clear error and reads still work (long)',
  async (t) => {
    await using swarm = new TestSwarm(3, 26)
    await swarm.start()
    await swarm.form(3)
    await createWeb(swarm, 2, 8026)
    await swarm.node(1).kill('SIGKILL')
    await swarm.node(2).kill('SIGKILL')
    const first = swarm.node(0)
    const rejected = await skein(first, 'service', 'scale', '--detach', 'web=5')
    t.not(rejected.code, 0)
    t.regex(rejected.stderr, /does not have a leader|no answer from the leader/)
    t.is((await skein(first, 'service', 'ls')).code, 0)
    await swarm.node(1).start()
    await until('writes to succeed again', async () => {
      return (await skein(first, 'service', 'scale', '--detach', 'web=1')).code === 0
    })
  },
)
