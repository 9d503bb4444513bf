/**
 * Tests partition contracts with real daemons on separate hosts, and prints the measured times.
 * `membership/single-copy.test.ts` covers workers whose daemons are killed or frozen.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ExecutionContext } from 'ava'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { loadNative } from '../../src/host/addon.ts'
import { connectToKeeper } from '../../src/host/keeper/keeper.ts'
import { identifyProcess } from '../../src/host/process-identity.ts'
import { Copies, uptime, type Copy } from '../harness/copies.ts'
import { leaseTest } from '../harness/lease-test.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'

const LEASE_SECONDS = 20
const SINGLE = `single:${LEASE_SECONDS}s`

/** A swarm with one replica of `db`, which has the restart policy `none`. */
interface Scene {
  readonly swarm: HostSwarm
  readonly copies: Copies
  readonly holder: Daemon
  readonly others: readonly Daemon[]
  readonly first: Copy
  readonly setLink: (daemon: Daemon, state: 'up' | 'down') => void
}

/** The replica starts on the node with the index `holder`. Node 0 is the leader. */
async function setUp(
  t: ExecutionContext,
  options: { contract: string; size: number; managers: number; holder: number },
): Promise<Scene> {
  const hosts = new TestHosts('sktpc', '172.31.172', options.size)
  t.teardown(() => hosts[Symbol.dispose]())
  const swarm = await HostSwarm.formed(hosts, options.size, options)
  t.teardown(async () => {
    if (!t.passed) t.log(swarm.logs())
    await swarm[Symbol.asyncDispose]()
  })
  await Promise.all(swarm.daemons.slice(1).map((daemon) => swarm.loadImage(daemon)))
  const holder = swarm.node(options.holder)
  const others = swarm.daemons.filter((daemon) => daemon !== holder)
  const setOthers = async (availability: string): Promise<void> => {
    for (const {
      options: { name },
    } of others)
      await skeinOk(swarm.node(0), 'node', 'update', '--availability', availability, name)
  }
  await setOthers('pause')
  const flags = ['--label', `skein.partition=${options.contract}`, '--restart-condition', 'none']
  const copies = await Copies.create(swarm, 'db', flags)
  const [first] = await copies.untilRunningOn([holder])
  await setOthers('active')
  const setLink: Scene['setLink'] = (daemon, state) =>
    hosts.setLink(swarm.daemons.indexOf(daemon), state)
  return { swarm, copies, holder, others, first: defined(first, 'a copy'), setLink }
}

/** Checks that no copies overlapped, and prints the failovers relative to the time of a fault. */
function assertNoOverlap(t: ExecutionContext, copies: Copies, faultAt: number): void {
  for (const { from, to, seconds } of copies.gaps()) {
    const [stop, start] = [from.last, to.first].map((time) => (time - faultAt).toFixed(1))
    t.log(
      `${from.hostname} stopped at ${stop} s, ${to.hostname} started at ${start} s: gap ${seconds.toFixed(1)} s`,
    )
  }
  t.deepEqual(copies.overlaps(), [])
}

/** Waits until no copy has written anything for two seconds. */
async function untilSilent(copies: Copies): Promise<void> {
  await until('all copies to stop', () =>
    Promise.resolve(copies.all().every(({ last }) => uptime() - last > 2)),
  )
}

async function keeperPid({ dataDirectory }: Daemon): Promise<number | undefined> {
  const load = loadNative()
  const connection = await connectToKeeper(dataDirectory)
  const pid = load.type === 'loaded' ? connection?.pid(load.native) : undefined
  connection?.destroy()
  return pid
}

leaseTest('a leader that is cut off stops its own copy first (long)', async (t) => {
  const scene = await setUp(t, { contract: SINGLE, size: 3, managers: 3, holder: 0 })
  const { swarm, copies, holder, others, setLink } = scene
  t.is(await swarm.leader(), holder)
  const faultAt = uptime()
  setLink(holder, 'down')
  await copies.untilRunningOn(others)
  setLink(holder, 'up')
  await until('the old leader to report its task', async () => {
    const tasks = await swarm.tasks(swarm.node(1))
    return tasks.some(({ Status }) => Status.Err?.includes('partition contract') === true)
  })
  await copies.untilRunningOn(others)
  t.is(copies.all().length, 2)
  assertNoOverlap(t, copies, faultAt)
})

leaseTest('an election and a daemon restart stop nothing (long)', async (t) => {
  const scene = await setUp(t, { contract: SINGLE, size: 3, managers: 3, holder: 1 })
  const { swarm, copies, holder } = scene
  await swarm.tolerateSlowStarts()
  await swarm.node(0).kill('SIGKILL')
  await sleep(LEASE_SECONDS * 1_000)
  await swarm.node(0).start()
  await holder.restart()
  await sleep(LEASE_SECONDS * 1_000)
  await copies.untilRunningOn([holder])
  t.is(copies.all().length, 1)
})

leaseTest('a forced leader waits for a holder that it cannot reach (long)', async (t) => {
  const scene = await setUp(t, { contract: SINGLE, size: 3, managers: 3, holder: 0 })
  const { swarm, copies, setLink } = scene
  const survivor = swarm.node(1)
  await until('the survivor to learn of the task', async () => {
    return (await swarm.tasks(survivor)).some(({ Status }) => Status.State === 'running')
  })
  const faultAt = uptime()
  for (const index of [0, 2]) setLink(swarm.node(index), 'down')
  await skeinOk(survivor, 'swarm', 'init', '--force-new-cluster')
  await skeinOk(survivor, 'node', 'update', '--availability', 'active', survivor.options.name)
  const [next] = await copies.untilRunningOn([survivor])
  t.true(defined(next, 'a copy').first - faultAt > LEASE_SECONDS)
  assertNoOverlap(t, copies, faultAt)
})

leaseTest('an update and a drain hand the slot over within the lease (long)', async (t) => {
  const scene = await setUp(t, { contract: 'single:1h', size: 2, managers: 1, holder: 1 })
  const { swarm, copies } = scene
  const manager = swarm.node(0)
  const startedAt = uptime()
  await skeinOk(manager, 'service', 'update', '--label-add', 'skein.partition=single:50m', 'db')
  const [updated] = await copies.untilRunningOn(swarm.daemons)
  const { hostname } = defined(updated, 'a copy')
  await skeinOk(manager, 'node', 'update', '--availability', 'drain', hostname)
  await copies.untilRunningOn(swarm.daemons.filter(({ options }) => options.name !== hostname))
  t.is(copies.all().length, 3)
  assertNoOverlap(t, copies, startedAt)
})

leaseTest('losing quorum stops the task until quorum is back (long)', async (t) => {
  const scene = await setUp(t, { contract: SINGLE, size: 3, managers: 3, holder: 0 })
  const { swarm, copies, holder, others, first, setLink } = scene
  const faultAt = uptime()
  for (const daemon of others) setLink(daemon, 'down')
  await untilSilent(copies)
  t.is(copies.all().length, 1)
  for (const daemon of others) setLink(daemon, 'up')
  t.log(`healed at ${(uptime() - faultAt).toFixed(1)} s`)
  await copies.untilRunningOn(swarm.daemons)
  const ended = (await swarm.tasks(holder)).find(({ ID }) => ID === first.taskId)
  t.is(ended?.Status.State, 'shutdown')
  t.regex(ended?.Status.Err ?? '', /^stopped by its partition contract: its 20s lease ran out/)
  assertNoOverlap(t, copies, faultAt)
})

leaseTest('after a reboot in a partition, the task waits for a lease (long)', async (t) => {
  const scene = await setUp(t, { contract: SINGLE, size: 2, managers: 1, holder: 1 })
  const { swarm, copies, holder, others, setLink } = scene
  const faultAt = uptime()
  setLink(holder, 'down')
  await swarm.cutPower(holder)
  await holder.start()
  await copies.untilRunningOn(others)
  setLink(holder, 'up')
  await swarm.untilReady(swarm.node(0), 2)
  await until('the waiting successor to be removed', () =>
    Promise.resolve(swarm.containerPids([holder]).length === 0),
  )
  t.is(copies.all().length, 2)
  assertNoOverlap(t, copies, faultAt)
})

leaseTest('a restarted keeper kills a paused task while the daemon is frozen (long)', async (t) => {
  const scene = await setUp(t, { contract: SINGLE, size: 2, managers: 1, holder: 1 })
  const { swarm, copies, holder, others } = scene
  const [pid = 0] = swarm.containerPids([holder])
  process.kill(defined(await keeperPid(holder), 'a keeper'), 'SIGKILL')
  await until('a new keeper', () => Promise.resolve(holder.log().includes('restarted the keeper')))
  const [container] = (await api(holder.socket, 'GET', '/containers/json')) as { Id: string }[]
  await api(holder.socket, 'POST', `/containers/${container?.Id}/pause`)
  const faultAt = uptime()
  holder.signal('SIGSTOP')
  await copies.untilRunningOn(others)
  t.is(identifyProcess(pid), undefined)
  assertNoOverlap(t, copies, faultAt)
})

leaseTest('the daemon stops the task itself while the keeper is frozen (long)', async (t) => {
  const scene = await setUp(t, { contract: SINGLE, size: 2, managers: 1, holder: 1 })
  const { copies, holder, others } = scene
  const keeper = defined(await keeperPid(holder), 'a keeper')
  const faultAt = uptime()
  process.kill(keeper, 'SIGSTOP')
  t.teardown(() => void process.kill(keeper, 'SIGCONT'))
  await copies.untilRunningOn(others)
  assertNoOverlap(t, copies, faultAt)
})

leaseTest('stop counts across a daemon restart, and a reboot starts nothing (long)', async (t) => {
  const scene = await setUp(t, { contract: 'stop:20s', size: 2, managers: 1, holder: 1 })
  const { swarm, copies, holder, setLink } = scene
  // Keep the task on its node.
  await swarm.tolerateSlowStarts()
  const faultAt = uptime()
  setLink(holder, 'down')
  await sleep(5_000)
  await holder.restart()
  await copies.untilRunningOn([holder])
  await untilSilent(copies)
  await swarm.cutPower(holder)
  await holder.start()
  await sleep(5_000)
  t.is(copies.all().length, 1)
  setLink(holder, 'up')
  t.log(`healed at ${(uptime() - faultAt).toFixed(1)} s`)
  await copies.untilRunningOn([holder])
  assertNoOverlap(t, copies, faultAt)
})
