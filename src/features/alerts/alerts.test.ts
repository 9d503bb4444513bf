/** Tests damping, queues and leader changes, with a manual clock and a real store. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { truncateFiles } from '../../base/testing/truncate-files.ts'
import { LocalOutboxStorage } from './local-outbox-storage.ts'
import { ALERTS_MAX, EMPTY_OUTBOX, FIRING_MAX, withDecisions } from './outbox.ts'
import { HttpStatusError } from './http-status-error.ts'
import { MANAGERS, MINUTE_MS, SimulatedManagers, problem } from './testing/simulated-managers.ts'

const N1 = problem('n1')
const N2 = problem('n2')

function manyProblems(count: number, prefix = 'node-') {
  return Array.from({ length: count }, (_, index) => problem(`${prefix}${index}`))
}

test('a problem is reported when it begins and ends, with one ID, and is then forgotten', async (t) => {
  const swarm = new SimulatedManagers()
  await swarm.run([N1], 55_000)
  t.deepEqual(swarm.history(), [])
  await swarm.run([N1], 10 * MINUTE_MS)
  await swarm.run([], 55_000)
  t.deepEqual(swarm.history(), ['firing n1'])
  await swarm.run([], MINUTE_MS)
  t.deepEqual(swarm.history(), ['firing n1', 'resolved n1'])
  t.is(new Set(swarm.notices().map(({ id }) => id)).size, 1)
  t.deepEqual(swarm.store.list('alerts'), [])
  await swarm.stop()
  t.is(swarm.clock.pending, 0)
})

test('a healthy swarm, a brief problem and an intended one write and send nothing', async (t) => {
  const swarm = new SimulatedManagers(['json', 'alertmanager'])
  const { index } = swarm.store
  await swarm.run([N1], 40_000)
  await swarm.run([{ ...N2, Intended: true }], 60 * MINUTE_MS)
  t.is(swarm.store.index, index)
  t.is(swarm.attempts, 0)
  t.is(swarm.clock.pending, 1, 'only the leader polls')
})

test('an unclean restart is reported at once, and does not hide the next one for long', async (t) => {
  const swarm = new SimulatedManagers()
  const restart = { ...N1, Kind: 'unclean-restart' }
  await swarm.run([restart], 10_000)
  await swarm.run([], 2 * MINUTE_MS)
  await swarm.run([restart], 30_000)
  t.deepEqual(swarm.history(), ['firing n1', 'resolved n1', 'firing n1'])
})

test('a restart in another boot gets its own alert once the previous one has ended', async (t) => {
  const swarm = new SimulatedManagers()
  const restart = { ...N1, Kind: 'unclean-restart' }
  await swarm.run([{ ...restart, State: 'boot a' }], 30_000)
  await swarm.run([{ ...restart, State: 'boot b' }], 90_000)
  t.deepEqual(
    swarm.notices().map(({ status, state }) => `${status} ${state}`),
    ['firing boot a', 'resolved boot a', 'firing boot b'],
  )
})

test('a problem that is present most of the time is reported once', async (t) => {
  const swarm = new SimulatedManagers()
  for (let round = 0; round < 50; round += 1) {
    await swarm.run([N1], 40_000)
    await swarm.run([N2], 10_000)
  }
  t.deepEqual(swarm.history(), ['firing n1'])
})

test('a problem that keeps returning has to stay away for longer', async (t) => {
  const swarm = new SimulatedManagers()
  for (let round = 0; round < 20; round += 1) {
    await swarm.run([N1], 2 * MINUTE_MS)
    await swarm.run([], 3 * MINUTE_MS)
  }
  t.is(swarm.history().length, 5, 'the alert ends after 1 and 2 minutes, but not after 4')
  await swarm.run([], 70 * MINUTE_MS)
  await swarm.run([N1], 2 * MINUTE_MS)
  await swarm.run([], 2 * MINUTE_MS)
  t.deepEqual(swarm.history().slice(5), ['resolved n1', 'firing n1', 'resolved n1'])
})

test('an update is reported only once it has waited too long for one task', async (t) => {
  const swarm = new SimulatedManagers()
  const missing = problem('web', 'replicas-missing')
  await swarm.run([missing], 40_000)
  for (const AwaitedTask of 'abcdefghij') await swarm.run([{ ...missing, AwaitedTask }], 50_000)
  t.deepEqual(swarm.history(), [])
  await swarm.run([{ ...missing, AwaitedTask: 'j' }], 30_000)
  t.deepEqual(swarm.history(), ['firing web'])
})

test('an update with failing tasks does not postpone the alert', async (t) => {
  const swarm = new SimulatedManagers()
  const missing = problem('web', 'replicas-missing')
  await swarm.run([{ ...missing, AwaitedTask: 'a' }], 40_000)
  await swarm.run([missing], 40_000)
  t.deepEqual(swarm.history(), ['firing web'])
})

for (const [before, after] of [
  ['crash-loop', 'replicas-missing'],
  ['replicas-missing', 'crash-loop'],
  ['crash-loop', 'job-failed'],
  ['task-problem', 'replicas-missing'],
  ['node-refuses-tasks', 'node-down'],
  ['quorum-at-risk', 'quorum-lost'],
] as const) {
  test(`${before} is not resolved when it turns into ${after}`, async (t) => {
    const swarm = new SimulatedManagers()
    const resolved = () => swarm.notices().filter(({ status }) => status === 'resolved')
    await swarm.run([problem('x', before)], 2 * MINUTE_MS)
    await swarm.run([problem('x', after)], 10 * MINUTE_MS)
    t.deepEqual(resolved(), [])
    await swarm.run([problem('x', 'disk-nearly-full'), N1], 2 * MINUTE_MS)
    t.is(resolved()[0]?.kind, before)
  })
}

test('a receiver is left alone for as long as it asks', async (t) => {
  const swarm = new SimulatedManagers()
  swarm.unreachable.add('json')
  swarm.failure = new HttpStatusError({ status: 429, retryAfterMs: 10 * MINUTE_MS })
  await swarm.run([N1], 2 * MINUTE_MS)
  swarm.unreachable.clear()
  await swarm.run([N1, N2], 9 * MINUTE_MS)
  t.is(swarm.attempts, 1)
  await swarm.run([N1, N2], MINUTE_MS)
  t.deepEqual(swarm.history(), ['firing n1', 'firing n2'])
})

test('a message that is too large for the receiver arrives in parts', async (t) => {
  const swarm = new SimulatedManagers()
  swarm.failure = new HttpStatusError({ status: 413, retryAfterMs: 0 })
  swarm.rejects = (notices) => notices.length > 7
  const problems = manyProblems(45)
  await swarm.run(problems, 3 * MINUTE_MS)
  t.deepEqual(
    swarm.history(),
    problems.map(({ Subject }) => `firing ${Subject}`),
  )
})

for (const status of [400, 403, 500]) {
  test(`an alert that always gets a ${status} is reported, and later ones arrive`, async (t) => {
    const swarm = new SimulatedManagers()
    swarm.failure = new HttpStatusError({ status, retryAfterMs: 0 })
    swarm.rejects = (notices) => JSON.stringify(notices).includes('poison')
    await swarm.run([N1, problem('poison'), N2], 5 * MINUTE_MS)
    t.deepEqual(swarm.history(), ['firing n1', 'firing webhook', 'firing n2'])
    t.is(swarm.notices()[1]?.kind, 'alert-rejected')
  })

  test(`a receiver that answers everything with ${status} for a while loses nothing`, async (t) => {
    const swarm = new SimulatedManagers()
    swarm.failure = new HttpStatusError({ status, retryAfterMs: 0 })
    swarm.unreachable.add('json')
    await swarm.run([N1, N2], 60 * MINUTE_MS)
    t.true(swarm.attempts < 50, `${swarm.attempts} attempts`)
    swarm.unreachable.clear()
    await swarm.run([N1, N2], 6 * MINUTE_MS)
    t.deepEqual(swarm.history(), ['firing n1', 'firing n2'])
  })
}

test('an alert that is rejected only once is still delivered', async (t) => {
  const swarm = new SimulatedManagers()
  swarm.failure = new HttpStatusError({ status: 400, retryAfterMs: 0 })
  swarm.rejects = () => swarm.attempts === 1
  await swarm.run([N1], 2 * MINUTE_MS)
  t.is(swarm.history().at(-1), 'firing n1')
})

test('Teams gets at most 25 requests in five minutes', async (t) => {
  const swarm = new SimulatedManagers(['teams'])
  swarm.failure = new HttpStatusError({ status: 400, retryAfterMs: 0 })
  swarm.rejects = (notices) => notices.length > 1
  await swarm.run(manyProblems(40), 6 * MINUTE_MS)
  t.true(swarm.attempts > 10 && swarm.attempts <= 25, `${swarm.attempts} attempts`)
})

test('messages wait in order for one webhook, without writes and without delaying another', async (t) => {
  const swarm = new SimulatedManagers(['json', 'slack'])
  swarm.unreachable.add('json')
  await swarm.run([N1], 2 * MINUTE_MS)
  await swarm.run([N1, N2], 2 * MINUTE_MS)
  await swarm.run([N2], 2 * MINUTE_MS)
  const expected = ['firing n1', 'firing n2', 'resolved n1']
  t.deepEqual(swarm.history('slack'), expected)
  const [index, attempts] = [swarm.store.index, swarm.attempts]
  await swarm.run([N2], 60 * MINUTE_MS)
  t.is(swarm.store.index, index)
  t.is(swarm.attempts - attempts, 60)
  swarm.unreachable.clear()
  await swarm.run([N2], MINUTE_MS)
  t.deepEqual(swarm.history('json'), expected)
})

test('a leader change at any moment loses nothing, reorders nothing and keeps the IDs', async (t) => {
  const STEP_MS = 500
  const script = (nowMs: number) => (nowMs < 100_000 ? [N1, N2] : [N2])
  let repetitions = 0
  for (let changeMs = 0; changeMs < 190_000; changeMs += STEP_MS) {
    const swarm = new SimulatedManagers()
    let nowMs = 0
    for (const untilMs of [changeMs, 100_000, 400_000].toSorted((a, b) => a - b)) {
      await swarm.run(script(nowMs), untilMs - nowMs)
      nowMs = untilMs
      if (nowMs === changeMs) swarm.elect('b')
    }
    const distinct = new Map(swarm.notices().map((each) => [`${each.id} ${each.status}`, each]))
    const history = [...distinct.values()].map(({ status, subject }) => `${status} ${subject}`)
    // A new leader counts from zero, so a problem that ends too soon after the change is damped.
    const isDamped = changeMs > 40_000 && changeMs <= 60_000 && history.length === 1
    const expected = isDamped ? ['firing n2'] : ['firing n1', 'firing n2', 'resolved n1']
    t.deepEqual(history.toSorted(), expected, `change at ${changeMs} ms`)
    if (!isDamped) t.is(swarm.history().at(-1), 'resolved n1')
    if (swarm.notices().length > distinct.size) repetitions += 1
  }
  t.true(repetitions > 0 && repetitions <= 4, 'only a message in flight is repeated')
})

test('a series of leaders neither resolves nor repeats a firing alert', async (t) => {
  const swarm = new SimulatedManagers()
  await swarm.run([N1], 2 * MINUTE_MS)
  for (const leader of [...MANAGERS, ...MANAGERS]) {
    swarm.elect(leader)
    await swarm.run([], 10_000)
    await swarm.run([N1], 2 * MINUTE_MS)
  }
  t.deepEqual(swarm.history(), ['firing n1'])
})

test('without a leader, each manager reports that and nothing else', async (t) => {
  const swarm = new SimulatedManagers()
  await swarm.run([N1], 2 * MINUTE_MS)
  const lost = problem('managers', 'quorum-lost')
  swarm.hasQuorum = false
  await swarm.run([lost, N2], 2 * MINUTE_MS)
  t.deepEqual(swarm.history(), ['firing n1'], 'a leader without a quorum decides nothing')
  swarm.elect(undefined)
  await swarm.run([lost, N2], 10 * MINUTE_MS)
  swarm.elect(undefined)
  await swarm.run([problem('managers', 'no-leader')], 10 * MINUTE_MS)
  swarm.elect('c')
  await swarm.run([N1], 10 * MINUTE_MS)
  const reports = swarm.received.slice(1).map(({ message }) => message)
  t.is(reports.length, 2 * MANAGERS.length)
  for (const own of Map.groupBy(reports, ({ notices }) => notices[0]?.id).values()) {
    const notices = own.flatMap((message) => message.notices)
    t.deepEqual(
      notices.map(({ status, kind }) => `${status} ${kind}`),
      ['firing quorum-lost', 'resolved quorum-lost'],
    )
    t.not(own[0]?.reporter, '')
  }
})

test('a leader that Raft confirms keeps reporting, however many managers are unreachable', async (t) => {
  const swarm = new SimulatedManagers()
  await swarm.run([problem('managers', 'quorum-lost'), N1], 2 * MINUTE_MS)
  t.deepEqual(swarm.history(), ['firing n1'])
})

test('the output of a health check is masked, and each field is one line of limited length', async (t) => {
  const swarm = new SimulatedManagers()
  const fields = { Subject: 'a\nb', Reason: 'unhealthy container: horse', Advice: 'x'.repeat(999) }
  await swarm.run([{ ...N1, ...fields }], 2 * MINUTE_MS)
  const [notice] = swarm.notices()
  t.like(notice, { subject: String.raw`a\nb`, reason: 'unhealthy container: ******' })
  t.is(notice?.advice.length, 300)
})

test('100 nodes that go down within 20 seconds cause at most three messages', async (t) => {
  const swarm = new SimulatedManagers(['json', 'ntfy'])
  const problems = manyProblems(100)
  for (let count = 1; count <= 100; count += 1) await swarm.run(problems.slice(0, count), 200)
  await swarm.run(problems, 5 * MINUTE_MS)
  for (const id of ['json', 'ntfy']) {
    t.is(swarm.history(id).length, 100)
    const messages = swarm.received.filter(({ webhookId }) => webhookId === id).length
    t.true(messages <= 3, `${messages} messages`)
  }
})

test('a full queue discards the oldest alerts that were never sent, and says so', async (t) => {
  const swarm = new SimulatedManagers()
  await swarm.run([N1], 2 * MINUTE_MS)
  swarm.unreachable.add('json')
  for (const prefix of 'abcd') await swarm.run([N2, ...manyProblems(200, prefix)], 2 * MINUTE_MS)
  t.is(swarm.store.list('alerts').length, ALERTS_MAX)
  swarm.unreachable.clear()
  await swarm.run([N2], 10 * MINUTE_MS)
  const history = swarm.history()
  t.deepEqual(history.slice(0, 3), ['firing n1', 'resolved n1', 'firing n2'])
  t.false(history.some((line) => line.includes(' a')))
  t.deepEqual(swarm.received.map(({ message }) => message.dropped).filter(Boolean), [302])
  t.is(history.length, 3 + 2 * (800 - 302))
  t.is(swarm.store.list('alerts').length, 1)
})

test('problems beyond the limit are announced, and are reported once there is room', async (t) => {
  const swarm = new SimulatedManagers()
  const problems = manyProblems(FIRING_MAX + 50)
  await swarm.run(problems, 5 * MINUTE_MS)
  t.is(swarm.history().length, FIRING_MAX)
  t.is(swarm.notices()[0]?.kind, 'too-many-problems')
  await swarm.run(problems.slice(-60), 5 * MINUTE_MS)
  t.is(swarm.store.list('alerts').length, 60)
  t.true(swarm.history().includes('resolved swarm'))
})

test('only Alertmanager gets firing alerts again, also from a new leader', async (t) => {
  const swarm = new SimulatedManagers(['json', 'alertmanager'])
  await swarm.run([N1], 18 * MINUTE_MS)
  t.is(swarm.history('alertmanager').length, 4)
  const { index } = swarm.store
  swarm.elect('b')
  await swarm.run([N1], 6 * MINUTE_MS)
  t.is(swarm.history('alertmanager').length, 6)
  t.is(swarm.history('json').length, 1)
  t.is(swarm.store.index, index)
  await swarm.run([], 60 * MINUTE_MS)
  t.deepEqual(swarm.history('alertmanager').slice(6), ['resolved n1'])
})

test('removing a webhook removes its alerts and stops its retries', async (t) => {
  const swarm = new SimulatedManagers()
  swarm.unreachable.add('json')
  await swarm.run(manyProblems(300), 2 * MINUTE_MS)
  swarm.apply([{ type: 'remove', table: 'webhooks', id: 'json' }])
  await swarm.run([N1], 2 * MINUTE_MS)
  t.deepEqual(swarm.store.list('alerts'), [])
  t.is(swarm.clock.pending, 0)
})

test("a manager's own alerts survive a restart, and a failing disk does not stop them", async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-alerts-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const components = { store: new SimulatedManagers().store, log: silentLogger }
  const description = { kind: 'no-leader', subjectId: 'managers', subject: 'managers' }
  const decision = {
    type: 'begin',
    recurrences: 0,
    agoMs: 0,
    problem: { ...description, state: '', reason: '', advice: '' },
  } as const
  const context = { webhookId: 'json', wallMs: 0, newId: () => 'one' }
  const outbox = withDecisions(EMPTY_OUTBOX, [decision], context)
  const path = join(directory, 'alerts.json')
  await (await LocalOutboxStorage.open(components, path)).update('json', () => outbox)
  t.deepEqual((await LocalOutboxStorage.open(components, path)).read('json'), outbox)
  truncateFiles(path)
  t.is((await LocalOutboxStorage.open(components, path)).read('json'), EMPTY_OUTBOX)
  await writeFile(path, '[{"id":"json"}]')
  t.is((await LocalOutboxStorage.open(components, path)).read('json'), EMPTY_OUTBOX)
  const unwritable = await LocalOutboxStorage.open(components, join(path, 'below-a-file'))
  await unwritable.update('json', () => outbox)
  t.is(unwritable.read('json'), outbox)
})

test('the leader reports a webhook that keeps failing, until it delivers again', async (t) => {
  const swarm = new SimulatedManagers(['json', 'slack'])
  const reportsAfter = async (minutes: number): Promise<string[]> => {
    await swarm.run([N1], minutes * MINUTE_MS)
    return [...swarm.limitations.values()]
  }
  const message = 'alerts are not delivered to webhook json: no uplink'
  swarm.unreachable.add('json')
  t.deepEqual(await reportsAfter(3), [])
  t.deepEqual(await reportsAfter(5), [`a: ${message}`])
  swarm.elect('b')
  t.deepEqual(await reportsAfter(8), [`b: ${message}`])
  swarm.unreachable.clear()
  t.deepEqual(await reportsAfter(2), [])
})
