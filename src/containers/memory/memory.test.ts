import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import type { Limitation } from '../../store/tables/node-limitations.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { taskDraft } from '../../store/testing/fixtures.ts'
import { Evictions } from './evictions.ts'
import { MIB, containerLimitBytes } from './reserve.ts'
import { SimulatedNode } from './testing/simulated-node.ts'

/** The limit on the simulated machine of 1,000 MiB. */
const LIMIT = 788

test('the reserve grows with the machine, within bounds', (t) => {
  const reserves = [128, 512, 1024, 8192, 524_288].map(
    (mib) => mib - containerLimitBytes(mib * MIB) / MIB,
  )
  t.deepEqual(reserves, [52, 203, 213, 356, 4096])
})

for (const version of [1, 2] as const) {
  test(`cgroup v${version}: a leak is stopped, not the larger database`, async (t) => {
    await using node = new SimulatedNode(version)
    await node.start('db', 650)
    const leak = await node.start('leak', 3)
    await node.run(9, () => (leak.used += 15))
    t.deepEqual([node.preferred(), node.evicted], [['leak'], []])
    leak.kills += 1
    await node.run(2)
    t.deepEqual(node.evicted, ['leak'])
  })

  test(`cgroup v${version}: the limit waits until the containers fit below it`, async (t) => {
    await using node = new SimulatedNode(version)
    const db = await node.start('db', 800)
    t.is(node.limitMib, Infinity)
    Object.assign(db, { used: 600, cache: 240 })
    await node.run(1)
    t.is(node.limitMib, LIMIT)
  })

  test(`cgroup v${version}: page cache is neither pressure nor growth`, async (t) => {
    await using node = new SimulatedNode(version)
    const db = await node.start('db', 100)
    await node.run(20, () => Object.assign(db, { cache: db.cache + 34, faults: db.faults + 999 }))
    t.deepEqual([node.preferred(), node.evicted], [[], []])
  })
}

test('a task is stopped even if the kernel kills between any two measurements', async (t) => {
  await using node = new SimulatedNode(2)
  const leak = await node.start('leak', 780)
  await node.run(0.25, () => (leak.kills += 1))
  await node.run(0.25, () => (leak.kills += 1))
  t.deepEqual(node.evicted, ['leak'])
})

for (const [freeSwapMib, evicted] of [
  [0, ['leak']],
  [500, []],
] as const) {
  test(`thrashing stops a growing task only without swap: ${freeSwapMib} MiB free`, async (t) => {
    await using node = new SimulatedNode(2)
    node.freeSwapMib = freeSwapMib
    const db = await node.start('db', 500)
    const leak = await node.start('leak', 250)
    await node.run(35, () => [(leak.used += 0.5), (db.faults += 100)])
    t.deepEqual(node.evicted, [...evicted])
  })
}

test('a task that loads its code while it fills the node is not stopped', async (t) => {
  await using node = new SimulatedNode(2)
  const app = await node.start('app', 700)
  app.used = 755
  await node.run(15, () => [(app.used += 1), (app.faults += 60)])
  await node.run(60, () => (app.faults += 5))
  t.deepEqual(node.evicted, [])
})

test('a large node with gigabytes of page cache is not taken to be thrashing', async (t) => {
  await using node = new SimulatedNode(2)
  node.totalMib = 64_000
  const db = await node.start('db', 50_000)
  Object.assign(db, { used: 60_500, cache: 2000 })
  await node.run(70, () => [(db.used += 1), (db.faults += 500)])
  t.deepEqual(node.evicted, [])
})

test('a full node keeps a task that has stopped growing, even if it thrashes', async (t) => {
  await using node = new SimulatedNode(2)
  const db = await node.start('db', 700)
  db.used = 770
  await node.run(70, () => (db.faults += 100))
  t.deepEqual(node.evicted, [])
})

test('a slow leak is blamed, not a database that fluctuates and takes the last bytes', async (t) => {
  await using node = new SimulatedNode(2)
  const db = await node.start('db', 500)
  const leak = await node.start('leak', 188)
  await node.run(140, () => [(leak.used += 0.5), (db.used = db.used === 500 ? 530 : 500)])
  db.used = 530
  await node.run(1)
  t.deepEqual(node.preferred(), ['leak'])
})

test('growth within a reservation does not count', async (t) => {
  await using node = new SimulatedNode(2)
  await node.start('leak', 300)
  await node.start('db', 480, { reservedMib: 500 })
  t.deepEqual(node.preferred(), ['leak'])
})

test('a task with a negative OOM score is never chosen, and no other is blamed for it', async (t) => {
  await using node = new SimulatedNode(2)
  await node.start('web', 300)
  await node.start('db', 480, { score: -500 })
  t.deepEqual(node.preferred(), [])
})

test("no task is blamed for another daemon's leak", async (t) => {
  await using node = new SimulatedNode(2)
  const db = await node.start('db', 500)
  await node.run(7, () => (node.foreignMib += 40))
  db.kills += 1
  await node.run(2)
  t.deepEqual([node.preferred(), node.evicted], [[], []])
})

test("a spike that is killed at a task's own limit does not stop the task", async (t) => {
  await using node = new SimulatedNode(2)
  const app = await node.start('app', 730)
  Object.assign(app, { kills: 1, ownOoms: 1 })
  await node.run(2)
  t.deepEqual([node.preferred(), node.evicted], [['app'], []])
})

test('a kill that ends the shortage stops nothing, and the score is restored', async (t) => {
  await using node = new SimulatedNode(2)
  const app = await node.start('app', 780)
  t.deepEqual(node.preferred(), ['app'])
  Object.assign(app, { used: 200, kills: 1 })
  await node.run(2)
  t.deepEqual([node.preferred(), node.evicted], [[], []])
})

test("the limit follows the machine's size, but leaves an operator's limit alone", async (t) => {
  await using node = new SimulatedNode(2)
  await node.start('db', 100)
  node.totalMib = 2000
  await node.run(1)
  t.is(node.limitMib, 1768)
  node.limitMib = 1900
  await node.run(10)
  t.is(node.limitMib, 1900)
})

test('the limit is removed if the scheduler has promised more', async (t) => {
  await using node = new SimulatedNode(2)
  await node.start('web', 10, { reservedMib: 100 })
  t.is(node.limitMib, LIMIT)
  await node.start('db', 10, { reservedMib: 800 })
  t.is(node.limitMib, Infinity)
})

test('a daemon that stops leaves the limit only to running containers', async (t) => {
  await using node = new SimulatedNode(2)
  await node.start('db', 720)
  await node.guard[Symbol.asyncDispose]()
  t.deepEqual([node.limitMib, node.preferred()], [LIMIT, []])
  node.guard = node.openGuard()
  await node.run(1)
  node.stop('db')
  await node.guard[Symbol.asyncDispose]()
  t.is(node.limitMib, Infinity)
})

test('a node without containers looks once a minute', async (t) => {
  await using node = new SimulatedNode(2)
  await node.run(10)
  node.passes = 0
  await node.run(120)
  t.is(node.passes, 2)
})

test('an eviction is a problem for a while, and happens even if it cannot be recorded', async (t) => {
  const clock = new ManualClock()
  const signals: string[] = []
  let problem: Limitation | undefined
  using evictions = new Evictions(
    {
      clock,
      log: silentLogger,
      runtimes: { stop: async (_, { signalName }) => void signals.push(signalName) },
      limitations: { set: (_, limitation) => (problem = limitation) },
    },
    '/nonexistent',
  )
  const task = taskDraft('t1', { serviceName: 'web', slot: 2 }) as Task
  await evictions.evict({ id: 't1', name: 'web.2.t1', task })
  t.deepEqual(signals, ['SIGKILL'])
  t.regex(problem?.message ?? '', /stopped task web\.2,/)
  await clock.advance(900_000)
  t.is(problem, undefined)
})
