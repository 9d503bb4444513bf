import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { SwarmError } from '../../../base/errors.ts'
import { until } from '../../../base/testing/until.ts'
import { FILES_LABEL, HOST_PATH_LABEL } from '../../../store/specs/compose-mounts.ts'
import type { Labels } from '../../../store/specs/spec.ts'
import { COPY_AGE_LABEL, COPY_INTERVAL_LABEL } from '../../../store/specs/volume-failover.ts'
import { firstVersion } from '../../../store/specs/volume-version.ts'
import { DAEMON_GRACE_MS, STANDBY_BOOT_WAIT_MS } from '../../../store/takeover-rule.ts'
import type { Step } from '../messages.ts'
import { PAIR_METHOD } from '../methods.ts'
import { DB, TestPair, specOf } from '../testing/test-pair.ts'

const RECURSIVE = { recursive: true }

/** Starts a pair whose standby has its first copy. */
async function setUp(t: ExecutionContext, labels?: Labels) {
  const pair = await TestPair.start(labels)
  t.teardown(() => pair[Symbol.asyncDispose]())
  t.is(pair.b.copy.state, 'missing')
  await pair.connect()
  t.like(pair.b.copy, { state: 'current', error: undefined })
  const { a, b, disks } = pair
  const rows = (volume: string): string => fs.readFileSync(disks.path(`${volume}/rows`), 'utf8')
  return { pair, a, b, disks, rows }
}

test('the primary copies at each interval, and a copy stays current through a reboot', async (t) => {
  const { pair, a, b, disks, rows } = await setUp(t, { [COPY_INTERVAL_LABEL]: '1s' })
  t.is(a.copy.state, 'current')
  disks.write('a/db/rows', '12')
  const { pauses } = disks
  await until(() => disks.pauses > pauses)
  pair.disconnect()
  await pair.settled()
  await b.reboot()
  t.deepEqual([b.copy.state, rows('b/db')], ['current', '12'])
})

test('both nodes give a copy the same ID, even if it is never confirmed', async (t) => {
  const { pair, a, b, disks, rows } = await setUp(t)
  const first = b.copy.copyId
  await pair.connect()
  t.deepEqual([typeof first, a.copy.snapshotId, b.copy.copyId], ['string', first, first])
  disks.write('a/db/rows', '12')
  pair.beforeMessage = (type) => {
    if (type !== 'confirm') return
    pair.disconnect()
    throw new SwarmError('UNAVAILABLE', 'the link is cut')
  }
  await pair.connect()
  t.not(a.copy.snapshotId, first)
  t.deepEqual([b.copy.copyId, rows('b/db')], [a.copy.snapshotId, '12'])
  await b.reboot()
  t.is(b.copy.copyId, a.copy.snapshotId)
})

test('a manager gets a copy that began after its request, or the reason why not', async (t) => {
  const { pair, a, b, disks, rows } = await setUp(t)
  disks.write('a/db/rows', '12')
  const { sinceMs, isCopied } = a.refresh()
  t.false(isCopied)
  await until(() => a.refresh(sinceMs).isCopied)
  await pair.settled()
  t.deepEqual([rows('b/db'), disks.pauses], ['12', 2])

  t.throws(() => b.refresh(), { code: 'UNAVAILABLE' })
  pair.disconnect()
  t.throws(() => a.refresh(), { message: /does not answer/ })
})

test('an unchanged volume is confirmed without a pause or a write', async (t) => {
  const { pair, b, disks } = await setUp(t)
  const stamps = (): unknown[] =>
    fs
      .globSync('*/{pairs/*,volumes/.copies/db/{identity,marker}}', { cwd: disks.directory })
      .map((file) => [file, fs.statSync(join(disks.directory, file)).ctimeMs])
  const [before, { takenMs = Infinity }] = [stamps(), b.copy]
  pair.skippedMs += 1_200_000
  t.regex(String(b.copy.error), /overdue/)
  await pair.connect()
  t.deepEqual([stamps(), before.length, disks.pauses], [before, 5, 1])
  t.true(Number(b.copy.takenMs) > takenMs)
})

test('a copy is not overdue right after both nodes have booted', async (t) => {
  const { pair, a, b } = await setUp(t)
  pair.disconnect()
  pair.skippedMs += 1_200_000
  for (const node of [a, b]) await node.reboot()
  t.deepEqual([a.copy.error, b.copy.error], [undefined, undefined])
  pair.skippedMs += 120_000
  for (const node of [a, b]) t.regex(String(node.copy.error), /overdue/)
})

test('the nodes take over in turn, and keep only data that has diverged', async (t) => {
  const { pair, a, b, disks, rows } = await setUp(t, { [COPY_AGE_LABEL]: '1h' })
  disks.write('a/db/table', randomBytes(256 << 10))
  await pair.connect()
  pair.disconnect()
  disks.write('a/db/rows', '1 lost')
  await b.run()
  disks.write('b/db/rows', '12')
  await b.reboot()
  await b.run()
  a.local = { ...a.local, turn: 1, isPrimary: false, verdict: 'stand-by' }
  t.is(a.copy.state, 'stale')
  let chunks = 0
  disks.beforePack = ({ parts }) => (chunks += parts.flatMap((part) => part.chunks).length)
  await pair.connect()
  t.is(chunks, 1)
  await a.reboot()
  const [kept = ''] = a.copy.keptAs ?? []
  t.deepEqual([a.copy.state, rows('a/db'), rows(`a/${kept}`)], ['current', '12', '1 lost'])
  t.deepEqual(b.copy.keptAs, [kept])
  await a.volumes.remove(kept)
  t.deepEqual(a.copy.keptAs, [])

  pair.disconnect()
  await a.run()
  disks.write('a/db/rows', '123')
  await b.reboot()
  await pair.connect()
  t.deepEqual([b.copy.state, b.copy.keptAs, rows('b/db')], ['current', [], '123'])
})

test('a deposed node runs no job, and its task only if stale data is accepted', async (t) => {
  const { pair, a } = await setUp(t)
  const job = { ...a.task, id: 'job', serviceId: 'job' }
  t.is(await a.open(job), undefined)
  pair.disconnect()
  await a.stop()
  a.set({ turn: 1, isPrimary: false, verdict: 'run' })
  t.regex(String(await a.open(job)), /is only the standby/)
  t.regex(String(await a.open()), /from before the last takeover/)
  a.set({ acceptsStale: true })
  await a.run()
  await a.reboot()
  t.is(await a.open(), undefined)
})

test('a failed trial may be repeated, and copies resume when the primary is back', async (t) => {
  const { pair, b, disks, rows } = await setUp(t)
  pair.disconnect()
  b.set({ verdict: 'run' })
  t.is(await b.open(), undefined)
  t.is(b.copy.state, 'current')
  await b.reboot()
  t.is(b.copy.state, 'current')
  t.is(await b.open(), undefined)
  disks.write('a/db/rows', '12')
  await pair.connect()
  t.deepEqual([rows('b/db'), b.copy.keptAs], ['12', []])
})

const DAMAGE = {
  removed: (path: string) => fs.rmSync(path, RECURSIVE),
  replaced: (path: string) => {
    fs.renameSync(path, `${path}-old`)
    fs.mkdirSync(path)
  },
  emptied: (path: string) => fs.rmSync(join(path, 'rows')),
  edited: (path: string) => fs.writeFileSync(join(path, 'rows'), 'edited'),
}

for (const [what, damage] of Object.entries(DAMAGE)) {
  test(`a standby does not start on a copy that was ${what}, and gets a new one`, async (t) => {
    const { pair, b, disks, rows } = await setUp(t)
    pair.disconnect()
    b.replaceTask({ spec: specOf([{ ...DB, VolumeOptions: { Labels: { [FILES_LABEL]: 'x' } } }]) })
    await pair.settled()
    damage(disks.path('b/db'))
    b.set({ verdict: 'run', acceptsStale: what !== 'edited' })
    t.regex(String(await b.open()), /^waiting for its data: the standby/)
    t.is(b.copy.state, what === 'edited' ? 'stale' : 'missing')
    await pair.connect()
    t.deepEqual([b.copy.state, rows('b/db')], ['current', '1'])
  })
}

for (const what of ['removed', 'replaced'] as const) {
  test(`a primary whose volume was ${what} neither copies it nor starts on it`, async (t) => {
    const { pair, a, b, disks, rows } = await setUp(t)
    DAMAGE[what](disks.path('a/db'))
    await pair.connect()
    t.regex(String(b.copy.error), /the primary .* volume db, so copies have stopped/)
    await a.reboot()
    t.regex(String(await a.open()), /^waiting for its data/)
    a.set({ isStuck: true })
    await pair.settled()
    t.deepEqual([a.copy.isCopying, b.copy.state, rows('b/db')], [false, 'current', '1'])
  })
}

test('a task may empty its volume, and both nodes start on the result', async (t) => {
  const { pair, a, b, disks } = await setUp(t)
  DAMAGE.emptied(disks.path('a/db'))
  await a.reboot()
  await a.run()
  await pair.connect()
  t.deepEqual([b.copy.error, fs.readdirSync(disks.path('b/db'))], [undefined, []])
  await t.notThrowsAsync(b.run())
})

test('a trial that has emptied the volume may be repeated', async (t) => {
  const { b, disks } = await setUp(t)
  b.set({ verdict: 'run' })
  await b.open()
  DAMAGE.emptied(disks.path('b/db'))
  await b.stop()
  t.is(await b.open(), undefined)
})

for (const event of ['stop', 'reboot'] as const) {
  test(`a primary that is stuck after a ${event} makes a final copy`, async (t) => {
    const { pair, a, b, disks, rows } = await setUp(t)
    disks.write('a/db/rows', '12')
    await a[event]()
    // Each attempt coincides with a start that fails.
    pair.beforeMessage = (type) => type === 'fetch' && a.open().then(() => a.stop())
    a.set({ isStuck: true })
    t.true(a.copy.isCopying)
    await pair.settled()
    t.deepEqual([a.copy.isCopying, rows('b/db')], [false, '12'])
    pair.beforeMessage = () => undefined
    await b.run()
    disks.write('b/db/rows', '123')
    await pair.connect()
    t.deepEqual([rows('a/db'), a.copy.keptAs], ['123', []])
  })
}

test('a final copy is called off if the task starts after all', async (t) => {
  const { pair, a, disks, rows } = await setUp(t)
  await a.stop()
  disks.write('a/db/rows', '12')
  pair.beforeMessage = (type) => type === 'index' && a.open().then(() => a.set({ isStuck: false }))
  a.set({ isStuck: true })
  await pair.settled()
  t.deepEqual([a.copy.isCopying, rows('b/db')], [undefined, '1'])
})

test('retries after a full disk slow down to one every five minutes', async (t) => {
  const { pair, a } = await setUp(t)
  pair.beforeMessage = (type) => {
    if (type === 'offer') throw new SwarmError('STORAGE_FULL', 'not enough disk space')
  }
  for (let attempt = 0; attempt < 8; attempt++) await pair.connect()
  t.is(a.nextPassMs, 300_000)
})

test('a volume that is replaced during a copy is not installed', async (t) => {
  const { pair, disks, rows } = await setUp(t)
  disks.write('a/db/rows', '12')
  pair.beforeMessage = (type) => type === 'receive' && DAMAGE.replaced(disks.path('a/db'))
  await pair.connect()
  t.is(rows('b/db'), '1')
})

test('a primary whose disk was rolled back does not overwrite the copy', async (t) => {
  const { pair, a, disks, rows } = await setUp(t)
  const [disk, image] = [join(disks.directory, 'a'), join(disks.directory, 'image')]
  fs.cpSync(disk, image, RECURSIVE)
  disks.write('a/db/rows', '12')
  await pair.connect()
  await a.reboot(() => fs.cpSync(image, disk, RECURSIVE))
  pair.disconnect()
  await a.run()
  await pair.connect()
  t.regex(String(a.copy.error), /has an older or different version of volume db/)
  t.is(rows('b/db'), '12')
})

test('a primary asks its standby before a start, and waits if it was rolled back', async (t) => {
  const { pair, a, disks } = await setUp(t)
  const [disk, image] = [join(disks.directory, 'a'), join(disks.directory, 'image')]
  fs.cpSync(disk, image, RECURSIVE)
  for (const rows of ['12', '123']) {
    disks.write('a/db/rows', rows)
    await pair.connect()
  }
  await a.stop()
  t.is(await a.open(), undefined)
  await a.reboot(() => fs.cpSync(image, disk, RECURSIVE))
  t.is(await a.open(), 'waiting for its data: node host-a has an older version of volume db')
})

test('a standby that does not answer delays a start only briefly', async (t) => {
  const { pair, a, b } = await setUp(t)
  await a.stop()
  await b.close()
  const skipping = setInterval(() => (pair.skippedMs += 1_000), 10)
  t.teardown(() => clearInterval(skipping))
  // A reason to wait would make the task count as stuck.
  t.is(await a.open(), undefined)
  t.true(pair.skippedMs >= 5_000)
})

test('after an operator has chosen to start empty, the standby sets its copy aside', async (t) => {
  const { pair, a, b, disks, rows } = await setUp(t)
  pair.disconnect()
  await a.reboot(() => DAMAGE.removed(disks.path('a/db')))
  pair.claim([{ name: 'db', version: firstVersion('fresh'), choice: 'empty' }])
  await a.run()
  disks.write('a/db/rows', 'new')
  await pair.connect()
  t.deepEqual([rows('b/db'), rows(`b/${b.copy.keptAs?.[0]}`)], ['new', '1'])
})

test('a standby whose disk was wiped asks for a copy', async (t) => {
  const { pair, b, disks, rows } = await setUp(t)
  await b.reboot(() => fs.rmSync(join(disks.directory, 'b'), RECURSIVE))
  await pair.settled()
  t.deepEqual([b.copy.state, rows('b/db')], ['current', '1'])
})

test('data is copied once its writer is healthy, and never to an older image', async (t) => {
  const { pair, a, b, disks, rows } = await setUp(t)
  a.replaceTask({ specVersion: 2 })
  disks.write('a/db/rows', '12')
  await pair.connect()
  t.is(rows('b/db'), '12')
  await a.stop()
  const update = { specVersion: 3, spec: specOf([DB, { ...DB, Source: 'logs' }], 'db:2') }
  a.replaceTask(update)
  t.is(await a.open(), undefined)
  disks.write('a/db/rows', 'migrated')
  await pair.connect()
  a.set({ activity: 'running' })
  await pair.settled()
  t.regex(String(b.copy.error), /older image/)
  t.is(rows('b/db'), '12')
  b.replaceTask(update)
  t.is(b.copy.state, 'missing')
  await pair.settled()
  t.deepEqual([b.copy.state, b.copy.error, rows('b/db')], ['current', undefined, 'migrated'])
})

for (const step of ['fetch', 'install', 'confirm']) {
  test(`a takeover does not wait for a copy that is stuck before "${step}"`, async (t) => {
    const { pair, b, disks, rows } = await setUp(t)
    disks.write('a/db/rows', '12')
    pair.beforeMessage = async (type) => {
      if (type !== step) return
      b.set({ verdict: 'run' })
      t.is(await b.open(), undefined)
    }
    await pair.connect()
    t.deepEqual([b.copy.state, rows('b/db')], ['current', step === 'confirm' ? '12' : '1'])
  })

  test(`a crash before "${step}" does not make a deposed node's data current`, async (t) => {
    const { pair, a, b, disks } = await setUp(t)
    pair.disconnect()
    await b.run()
    disks.write('b/db/rows', '12')
    pair.beforeMessage = (type) => {
      if (type === step || type === 'close') throw new SwarmError('UNAVAILABLE', 'power cut')
    }
    await pair.connect()
    await a.reboot()
    t.is(a.copy.state, 'stale')
    await pair.settled()
    pair.beforeMessage = () => undefined
    await pair.connect()
    t.deepEqual([a.copy.state, a.copy.keptAs], ['current', []])
  })
}

test('a requested takeover loses no write and keeps no volume, and can be called off', async (t) => {
  const { pair, a, b, disks, rows } = await setUp(t)
  await a.yieldToStandby('first')
  await a.run()
  t.is(a.copy.granted, undefined)
  await pair.settled()
  disks.write('a/db/rows', '12')
  await a.yieldToStandby('second')
  await b.run()
  fs.appendFileSync(disks.path('b/db/rows'), '3')
  await pair.connect()
  t.deepEqual([rows('a/db'), (await a.volumes.list()).length], ['123', 1])
})

test('a requested takeover pauses a job that uses the volume', async (t) => {
  const { a, disks, rows } = await setUp(t)
  await a.open({ ...a.task, id: 'job', serviceId: 'job' })
  disks.write('a/db/rows', '12')
  await a.yieldToStandby('request')
  t.deepEqual([rows('b/db'), disks.pauses], ['12', 2])
})

test('a requested takeover is refused if its final copy cannot succeed', async (t) => {
  const { pair, a, b, disks } = await setUp(t)
  await a.stop()
  DAMAGE.removed(disks.path('a/db'))
  a.set({ verdict: 'yield', partner: { id: 'pair', turn: 0, activity: 'idle', request: 'x' } })
  await pair.settled()
  t.deepEqual([a.copy.granted, b.copy.refused], [undefined, 'x'])
})

test('a copy does not expire during the wait after a boot', async (t) => {
  const { pair, b } = await setUp(t, { [COPY_AGE_LABEL]: '1m' })
  pair.disconnect()
  await b.reboot()
  pair.skippedMs += STANDBY_BOOT_WAIT_MS + DAEMON_GRACE_MS
  t.is(b.copy.state, 'current')
})

test('the task decides whether data is needed, and whether it can be copied', async (t) => {
  const { a, b } = await setUp(t)
  a.replaceTask({ spec: specOf([]) })
  await a.yieldToStandby('request')
  t.is(a.copy.state, 'unneeded')
  const anchor = { ...DB, VolumeOptions: { Labels: { [HOST_PATH_LABEL]: '/srv' } } }
  b.replaceTask({ spec: specOf([anchor]) })
  t.is(b.copy.state, 'missing')
  t.regex(String(await b.open()), /tied to its node/)
  a.set({ task: undefined })
  t.is(a.copy.state, 'missing')
})

test('the maximum age excludes the delay, and holds through a reboot', async (t) => {
  const { pair, b } = await setUp(t, { [COPY_AGE_LABEL]: '1h' })
  b.set({ pair: { ...b.local.pair, delayMs: 3_600_000 } })
  pair.skippedMs += 7_200_000
  t.is(b.copy.state, 'stale')
  await pair.connect()
  pair.disconnect()
  await b.reboot()
  pair.skippedMs += 5_400_000
  t.is(b.copy.state, 'current')
  pair.skippedMs += 3_600_000
  t.is(b.copy.state, 'stale')
  await b.reboot()
  t.regex(String(b.copy.error), /older than skein.volumes.max-copy-age/)
})

test('a copy has an unknown age after the clock has jumped back, until the next one', async (t) => {
  const { pair, b } = await setUp(t, { [COPY_AGE_LABEL]: '1h' })
  pair.disconnect()
  pair.skippedMs -= 86_400_000
  await b.reboot()
  t.like(b.copy, { state: 'stale' })
  t.regex(String(b.copy.error), /has an unknown age/)
  pair.skippedMs += 86_400_000
  t.is(b.copy.takenMonotonicMs, -Infinity, 'the clock passing its time does not make it new')
  await pair.connect()
  t.is(b.copy.state, 'current')
  t.true(Number.isFinite(b.copy.takenMonotonicMs))
})

test('a copy has an unknown age if the clock is past its time, but behind the floor', async (t) => {
  const { pair, b } = await setUp(t, { [COPY_AGE_LABEL]: '1h' })
  pair.disconnect()
  Object.assign(pair.clock, { floorMs: () => pair.clock.wallMs() + 86_400_000 })
  await b.reboot()
  t.regex(String(b.copy.error), /has an unknown age/)
})

test("only the partner may open a session, to update the pair's volumes in this turn", async (t) => {
  const { b, disks } = await setUp(t)
  const start = (step: Step, { from = 'a', to = 'b', turn = 0 } = {}): Promise<unknown> => {
    const body = { type: 'session', request: { type: 'start', id: 'x', step } } as const
    return disks.meshOf(from).request(to, PAIR_METHOD, { pairId: 'pair', turn, body })
  }
  const volumes = ['db']
  const receive = { type: 'receive', volumes, fromNodeId: 'a', existing: 'keep' } as const
  const send = { type: 'send', volumes, toNodeId: 'a', containers: 'pause', index: 0 } as const
  const denied = { code: 'PERMISSION_DENIED' }
  await t.throwsAsync(start(receive, { from: 'c' }), denied)
  await t.throwsAsync(start({ ...receive, fromNodeId: 'b' }, { from: 'b', to: 'a' }), denied)
  await t.throwsAsync(start({ ...receive, fromNodeId: 'c' }), denied)
  await t.throwsAsync(start({ ...receive, volumes: ['other'] }), denied)
  await t.throwsAsync(start({ ...receive, existing: 'replace' }), denied)
  await t.throwsAsync(start(send), denied)
  await t.throwsAsync(start(receive, { turn: 2 }), { message: /do not agree/ })
  await t.notThrowsAsync(start(receive))
  b.set({ verdict: 'run' })
  await t.throwsAsync(start(receive), { message: /not standing by/ })
})

/** `b` has taken over, and `a` has kept its last write. Neither has changed the second volume. */
async function setUpKept(t: ExecutionContext) {
  const made = await setUp(t)
  const { pair, a, b, disks } = made
  await a.stop()
  for (const node of [a, b])
    node.replaceTask({ spec: specOf([DB, { ...DB, Source: 'log', Target: '/log' }]) })
  await a.run()
  disks.write('a/log/rows', '1')
  await pair.connect()
  pair.disconnect()
  const commonMs = a.copy.takenMs
  disks.write('a/db/rows', '1a')
  await b.run()
  disks.write('b/db/rows', '1b')
  await pair.connect()
  disks.write('b/log/rows', '1b')
  await pair.connect()
  const keptOn = ({ id, copy }: typeof a) =>
    (copy.keptAs ?? []).toSorted().map((name) => made.rows(`${id}/${name}`))
  return { ...made, keptOn, commonMs }
}

test('a takeover on kept data brings back all its volumes, and keeps the other branch', async (t) => {
  const { pair, a, b, rows, keptOn } = await setUpKept(t)
  t.deepEqual([keptOn(a), b.copy.newlyKept], [['1a', '1'], a.copy.keptAs?.toSorted()])
  a.set({ acceptsStale: true, keptVolume: a.copy.keptAs?.[0] })
  await a.run()
  a.set({ acceptsStale: false, keptVolume: undefined })
  await pair.connect()
  t.deepEqual(['a/db', 'a/log', 'b/db', 'b/log'].map(rows), ['1a', '1', '1a', '1'])
  t.deepEqual([keptOn(b), b.copy.state], [['1b', '1b'], 'current'])
})

test('a takeover on kept data also keeps the copy, which may be the last one', async (t) => {
  const { pair, a, rows, keptOn, commonMs } = await setUpKept(t)
  pair.disconnect()
  a.set({ acceptsStale: true, keptVolume: a.copy.keptAs?.[0], verdict: 'run' })
  t.is(await a.open(), undefined)
  t.is(a.copy.takenMs, commonMs)
  await a.reboot()
  t.deepEqual([rows('a/db'), keptOn(a)], ['1a', ['1b', '1b']])
})

test('a takeover on kept data that is called off loses neither branch', async (t) => {
  const { pair, a, rows, keptOn } = await setUpKept(t)
  a.set({ acceptsStale: true, keptVolume: a.copy.keptAs?.[0], verdict: 'run' })
  t.is(await a.open(), undefined)
  a.set({ acceptsStale: false, keptVolume: undefined })
  await pair.connect()
  t.deepEqual(
    [a.copy.state, rows('a/db'), keptOn(a).toSorted()],
    ['current', '1b', ['1', '1a', '1b', '1b']],
  )
})

test('an unchanged copy does not count as old after a reboot', async (t) => {
  const { pair, b } = await setUp(t)
  pair.skippedMs += 86_400_000
  await pair.connect()
  pair.disconnect()
  await b.reboot()
  t.like(b.copy, { state: 'current', isOld: false })
})

test('a copy counts as old by its age when the primary was lost', async (t) => {
  const { pair, b } = await setUp(t)
  pair.disconnect()
  b.set({ isPartnerServing: true })
  pair.skippedMs += 3_600_000
  b.set({ isPartnerServing: false })
  pair.skippedMs += 600_000
  t.like(b.copy, { state: 'current', isOld: false })
  b.set({ isPartnerServing: true })
  t.like(b.copy, { state: 'current', isOld: true })
})

for (const [rows, ownWrites] of [
  ['1', 'none'],
  ['12', undefined],
] as const) {
  test(`a deposed primary with the rows "${rows}" finds out whether it has writes`, async (t) => {
    const { pair, a, disks } = await setUp(t)
    pair.disconnect()
    if (rows !== '1') disks.write('a/db/rows', rows)
    await a.reboot()
    a.set({ turn: 1, isPrimary: false, verdict: 'await-partner' })
    await a.settled()
    t.is(a.copy.ownWrites, 'unchecked')
    a.set({ partner: { id: 'pair', turn: 1, activity: 'running' } })
    await a.settled()
    t.is(a.copy.ownWrites, ownWrites)
  })
}
