/** Tests the journal with real files and a manual clock, and the merging of timelines. */
import { appendFile, mkdtemp, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { observedProblems } from '../../api/problems/damper.ts'
import { STAND_INS } from '../../api/testing/stand-ins.ts'
import { EventLog } from '../../base/event-log.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { injectFault } from '../../base/testing/disk-faults.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { MemberHooks } from '../../daemon/member-hooks.ts'
import { Store } from '../../store/store.ts'
import { nodeDraft, serviceSpec, writeTo } from '../../store/testing/fixtures.ts'
import { terminalText } from './cli/terminal-text.ts'
import { CrashWatch } from './crashes.ts'
import { EntryFiles, FILE_BYTES_MAX } from './entry-files.ts'
import type { Occurrence, SentEntry, StoredEntry } from './entry.ts'
import { Journal, REPEAT_WINDOW_MS, UNWRITTEN_MAX } from './journal.ts'
import { Lifecycle } from './lifecycle.ts'
import { isRestartQueued } from './member-loops.ts'
import { mergeEntries } from './merge.ts'
import { nodeTimeline } from './node-timeline.ts'
import { openTimeline } from './open-timeline.ts'
import { ProblemWatch } from './problem-watch.ts'
import { restartProblems } from './problems.ts'
import { recordRemoval } from './removals.ts'
import { RunMarker } from './run-marker.ts'
import { occurrenceOf } from './swarm-changes.ts'
import { watchClock, withCorrectedTimes } from './times.ts'
import { unansweredWarnings } from './unanswered.ts'

const HOUR_MS = 3_600_000
const NIGHT_MS = Date.UTC(2026, 2, 1)
const CRASH = { kind: 'task-crashed', severity: 'warning', subjectId: 'w', message: 'x' } as const
const UPDATE = { ...CRASH, kind: 'service-updated' } as const

async function setUp(t: ExecutionContext) {
  const directory = await mkdtemp(join(tmpdir(), 'skein-timeline-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const [clock, files] = [new ManualClock(), new EntryFiles(directory)]
  const base = { clock, random: seededRandom(1), log: silentLogger }
  const uptimeMs = () => clock.monotonicMs()
  const open = (boot = 'a') => new Journal({ ...base, files, boot, uptimeMs })
  /** Starts a daemon that dies without writing anything later, unless it is stopped. */
  const start = async (boot: string) => {
    const journal = new Journal({
      ...base,
      clock: {
        monotonicMs: uptimeMs,
        wallMs: () => clock.wallMs(),
        after: () => ({ cancel() {} }),
      },
      files,
      boot,
      uptimeMs,
    })
    const lifecycle = await Lifecycle.open({
      ...base,
      journal,
      boot,
      marker: new RunMarker(directory),
    })
    await lifecycle.onStarted()
    const stop = async () => {
      await lifecycle.onStopping()
      await journal[Symbol.asyncDispose]()
    }
    return { journal, lifecycle, stop }
  }
  const stored = async () => (await open().read()).entries
  const kinds = async () => (await stored()).map(({ kind }) => kind).join(' ')
  return {
    directory,
    path: join(directory, 'current.log'),
    clock,
    files,
    open,
    start,
    stored,
    kinds,
  }
}

test('the four kinds of restart are told apart, and the first start is none of them', async (t) => {
  const { start, kinds } = await setUp(t)
  const first = await start('a')
  t.is(first.lifecycle.unreported, undefined)
  await first.stop()
  await start('a')
  const afterCrash = await start('a')
  t.is(afterCrash.lifecycle.unreported, 'daemon-crashed')
  await afterCrash.lifecycle.onReported()
  await afterCrash.stop()
  t.is((await start('b')).lifecycle.unreported, undefined)
  await (await start('c')).stop()
  t.is((await start('d')).lifecycle.unreported, 'power-cut', 'the alert is still owed')
  t.is(
    await kinds(),
    'daemon-started daemon-stopped daemon-restarted daemon-crashed daemon-stopped reboot ' +
      'power-cut daemon-stopped reboot',
  )
})

/** Opens the whole feature in `dataDirectory`, as a daemon does before it resumes its membership. */
async function openFeature(dataDirectory: string) {
  const [clock, hooks, started] = [new ManualClock(), new MemberHooks(), new AsyncDisposableStack()]
  const base = { clock, random: seededRandom(1), log: silentLogger, events: new EventLog(clock) }
  const node = { base, options: { dataDirectory }, started, hooks, whileMember: hooks.whileMember }
  const marker = new RunMarker(join(dataDirectory, 'timeline'))
  return { feature: await openTimeline(node as never), hooks, started, marker }
}

test('a stop is clean as soon as it is requested, and only then', async (t) => {
  const { directory } = await setUp(t)
  const failed = await openFeature(directory)
  await failed.feature.onListening()
  await failed.started.disposeAsync()
  t.like(await failed.marker.read(), { isRunning: true })
  const { feature, started, marker } = await openFeature(directory)
  await feature.onListening()
  await feature.onStopRequested()
  t.like(await marker.read(), { isRunning: false, unreported: 'daemon-crashed' })
  await started.disposeAsync()
})

test('a restart by systemd’s watchdog is told apart from a crash', async (t) => {
  const { directory } = await setUp(t)
  const hung = await openFeature(directory)
  await hung.feature.onListening()
  await hung.started.disposeAsync()
  await writeFile(join(directory, 'daemon.hung'), '')
  const { feature, started } = await openFeature(directory)
  await feature.onListening()
  await started.disposeAsync()
  const text = await readFile(join(directory, 'timeline/current.log'), 'utf8')
  t.regex(text, /systemd restarted the daemon because it had hung/)
})

test('a node that starts outside a swarm owes no alert about its power cut', async (t) => {
  const { directory } = await setUp(t)
  const run = { isRunning: true, boot: 'a', crashCount: 0, unreported: undefined }
  await new RunMarker(join(directory, 'timeline')).write(run)
  const { feature, hooks, started, marker } = await openFeature(directory)
  await hooks.leave()
  await feature.onListening()
  t.like(await marker.read(), { isRunning: true, unreported: undefined })
  const { entries } = await feature.components.readOwnTimeline({ sinceMs: 0, nowMs: 0, limit: 9 })
  t.is(entries.at(-1)?.kind, 'power-cut')
  await started.disposeAsync()
})

test('an alert from an earlier boot does not count as the alert about a restart', (t) => {
  const tables = {
    nodes: [{ id: 'n', description: { hostname: 'n', uncleanRestart: 'power-cut a' } }],
    webhooks: [{ id: 'w' }],
    alerts: [] as object[],
  }
  const store = { list: (table: keyof typeof tables) => tables[table] } as never
  for (const { Kind: kind, SubjectID: subjectId, State: state } of restartProblems(store))
    tables.alerts.push({ webhookId: 'w', kind, subjectId, state })
  t.true(isRestartQueued(store, { nodeId: 'n', boot: 'a' }))
  t.false(isRestartQueued(store, { nodeId: 'n', boot: 'b' }))
})

async function managerApi(onSurvey = () => 0) {
  const swarm = new FakeSwarm()
  await swarm.start(1, { spec: { ...nodeDraft('n0').spec, Role: 'manager' } })
  const clocks = { offsets: () => [], refresh: () => Promise.resolve(void onSurvey()) }
  const status = { nodeId: 'n0', state: 'active', controlAvailable: true, remoteManagers: [] }
  const api = {
    features: [],
    pullPolicy: STAND_INS.pullPolicy,
    swarm: {
      status: () => ({ ...status, error: '' }),
      leaderId: () => 'n0',
      freshness: () => ({ isCurrent: true }),
      reachability: () => 'reachable',
    },
    clock: swarm.clock,
    context: () => ({ store: swarm.store, clocks }),
    describe: () => nodeDraft('n0').description,
  }
  return { swarm, api }
}

test('only a flapping problem waits longer for its end to be recorded', async (t) => {
  const { swarm, api } = await managerApi()
  const journal = (await setUp(t)).open()
  const found = { Kind: 'p', SubjectID: 's', Subject: 's', State: '', Reason: '', Advice: '' }
  let [nowMs, isPresent] = [0, false]
  const features = [
    { problems: { kinds: ['p'], load: () => Promise.resolve(() => (isPresent ? [found] : [])) } },
  ]
  const clock = { monotonicMs: () => nowMs, wallMs: () => swarm.clock.wallMs() }
  const { signal } = new AbortController()
  const components = { api: { ...api, features, clock }, journal, signal, isCurrent: () => true }
  const watch = new ProblemWatch(components as never)
  const secondsUntilRecorded = async (next: boolean) => {
    const startMs = nowMs
    isPresent = next
    for (; nowMs - startMs < HOUR_MS; nowMs += 10_000) {
      await watch.pass()
      if (journal.openProblems().some((each) => each.problem === 'p') === next) break
    }
    return (nowMs - startMs) / 1000
  }
  const waits = []
  for (const pauseMs of [0, 0, 0, 0, 0, 0, 0, 15 * 60_000]) {
    nowMs += pauseMs
    await secondsUntilRecorded(true)
    waits.push(await secondsUntilRecorded(false))
  }
  await journal.settled()
  t.deepEqual(waits, [10, 10, 10, 10, 10, 20, 40, 10])
})

test('a command line that could not be run reaches neither entries nor alerts', (t) => {
  const Reason = 'last error: executable file `tool --password=hunter2` not found in $PATH'
  t.like(observedProblems([{ Kind: 'crash-loop', Reason } as never]), [
    { reason: 'last error: executable file "******": not found in $PATH' },
  ])
})

for (const [kind, expected] of [
  ['node-down', 1],
  ['clock-skew', 3],
] as const) {
  test(`while ${kind} is open, other nodes are asked in ${expected} of 3 checks`, async (t) => {
    let surveys = 0
    const { api } = await managerApi(() => (surveys += 1))
    const journal = (await setUp(t)).open()
    journal.record({ ...CRASH, kind: 'problem-began', problem: kind })
    await journal.settled()
    const { signal } = new AbortController()
    const watch = new ProblemWatch({ api, journal, signal, isCurrent: () => true } as never)
    for (let count = 0; count < 3; count++) await watch.pass()
    t.is(surveys, expected)
  })
}

test('a clean stop on a full disk is not taken for a power cut', async (t) => {
  const { start, files, kinds } = await setUp(t)
  const { stop } = await start('a')
  injectFault(t, files, 'append', (_call, entries: StoredEntry[]) => entries[0]?.boot === 'a')
  await stop()
  await start('b')
  t.is(await kinds(), 'daemon-started reboot')
})

test('a daemon that keeps crashing counts every crash, but writes few lines', async (t) => {
  const { start, clock, path } = await setUp(t)
  for (let count = 0; count < 20; count++) {
    await start('a')
    await clock.advance(5_000)
  }
  const { entries } = await (await start('a')).journal.read()
  t.like(entries, [{ kind: 'daemon-started' }, { kind: 'daemon-crashed', count: 20 }])
  t.is(
    (await readFile(path, 'utf8')).match(/\n/g)?.length,
    6,
    'the first start, and 1, 2, 4, 8 and 16 crashes',
  )
})

test('a night of crashes is one entry and few writes, and leaves no timer', async (t) => {
  const { open, clock, path, stored } = await setUp(t)
  const journal = open()
  for (let count = 0; count < 720; count++) {
    journal.recordRepeatable(CRASH)
    await journal.settled()
    await clock.advance(60_000)
  }
  await clock.advance(HOUR_MS)
  await journal.settled()
  t.like(await stored(), [{ count: 720, spanMs: 719 * 60_000 }])
  t.true((await readFile(path, 'utf8')).split('\n').length < 40)
  t.is(clock.pending, 0)
  await clock.advance(REPEAT_WINDOW_MS)
  journal.recordRepeatable(CRASH)
  await journal.settled()
  t.is((await stored()).length, 2)
})

test('only a burst shares an entry, which keeps its first message', async (t) => {
  const { open, clock, stored } = await setUp(t)
  const journal = open()
  for (const [term, pauseMs] of [5_000, 60_000, 0].entries()) {
    journal.recordRepeatable({ ...CRASH, kind: 'leader-elected', message: `term ${term}` }, 30_000)
    await clock.advance(pauseMs)
  }
  await journal.settled()
  t.like(await stored(), [{ message: 'term 0', count: 2 }, { message: 'term 2' }])
})

test('damage loses only the lines that it touches, and is shown', async (t) => {
  const { start, path, kinds } = await setUp(t)
  const { journal } = await start('a')
  journal.record(UPDATE)
  await journal.settled()
  await writeFile(path, (await readFile(path, 'utf8')).replace('started its', 'stXrted its'))
  await appendFile(path, '0badc0de {"id":')
  await start('b')
  t.is(await kinds(), 'entries-lost service-updated entries-lost power-cut')
  await writeFile(path, '')
  await start('c')
  t.is(await kinds(), 'entries-lost power-cut')
})

test('entries wait in memory while the disk fails, and those beyond the limit are counted', async (t) => {
  const { open, files, clock, stored } = await setUp(t)
  let isFailing = true
  injectFault(t, files, 'append', () => isFailing)
  const journal = open()
  for (let count = 0; count < UNWRITTEN_MAX + 2; count++) journal.record(UPDATE)
  await journal.settled()
  const { entries, warnings } = await journal.read()
  t.is(entries.length, UNWRITTEN_MAX)
  t.regex(warnings.join(), /only in memory, and 2 were dropped: EIO/)
  isFailing = false
  await clock.advance(60_000)
  await journal.settled()
  t.regex((await stored())[UNWRITTEN_MAX]?.message ?? '', /2 entries were dropped/)
  t.deepEqual([(await journal.read()).warnings, clock.pending], [[], 0])
})

test('the files are bounded, keep an open problem, and show where they start', async (t) => {
  const { open, directory } = await setUp(t)
  const journal = open()
  journal.record({ ...CRASH, kind: 'problem-began', problem: 'node-down' })
  for (let batch = 0; batch < 14; batch++) {
    for (let count = 0; count < 200; count++)
      journal.record({ ...UPDATE, message: 'x'.repeat(999) })
    await journal.settled()
  }
  const sizes = await Promise.all(
    (await readdir(directory)).map((name) => stat(join(directory, name))),
  )
  t.true(sizes.length === 2 && sizes.every(({ size }) => size < 1.2 * FILE_BYTES_MAX))
  const next = open()
  const { entries } = await next.load()
  t.like(next.openProblems(), [{ problem: 'node-down' }])
  t.true(entries.some(({ message }) => message.includes('discarded to make room')))
})

function entry(atMs: number, fields: Partial<SentEntry> = {}): SentEntry {
  return { ...UPDATE, subject: 'web', id: `e${atMs}`, atMs, ...fields }
}

function during(boot: string, uptimeMs: number, atMs: number): StoredEntry {
  return { ...entry(atMs), boot, uptimeMs }
}

test('entries from before the clock was set get their real times, or are marked', (t) => {
  const entries = [
    during('a', 5_000, 5_000),
    during('a', 65_000, NIGHT_MS),
    // This boot never had the time, and the next one started from a saved one.
    during('b', 5_000, 5_000),
    during('c', 5_000, NIGHT_MS - HOUR_MS),
  ]
  const now = { boot: 'c', uptimeMs: 5_000 + HOUR_MS, wallMs: NIGHT_MS + 9 * HOUR_MS }
  t.deepEqual(
    withCorrectedTimes(entries, now).map(({ atMs, isUncertain }) => [
      atMs - NIGHT_MS,
      !!isUncertain,
    ]),
    [
      [-60_000, false],
      [0, false],
      [0, true],
      [8 * HOUR_MS, false],
    ],
  )
  const query = { sinceMs: NIGHT_MS + HOUR_MS, nowMs: now.wallMs, limit: 9 }
  const unset = nodeTimeline({ entries, warnings: [] }, query, { ...now, wallMs: now.uptimeMs })
  t.like(unset.entries, [{ isUncertain: true }, { atMs: NIGHT_MS + 8 * HOUR_MS }])
})

test('boots with the same old date stay in order, after the last one that had the time', (t) => {
  const oldMs = NIGHT_MS - 24 * HOUR_MS
  const entries = [
    during('a', 5_000, NIGHT_MS),
    during('b', 5_000, oldMs),
    during('b', 5_000 + HOUR_MS, oldMs + HOUR_MS),
    during('c', 5_000, oldMs),
  ]
  const timesAt = (floorMs: number): string[] =>
    withCorrectedTimes(entries, { boot: 'c', uptimeMs: 5_000, wallMs: oldMs, floorMs }).map(
      ({ atMs, isUncertain }) => `${(atMs - NIGHT_MS) / HOUR_MS}${isUncertain ? '?' : ''}`,
    )
  t.deepEqual(timesAt(NIGHT_MS + 3 * HOUR_MS), ['0', '0?', '1?', '3?'])
  t.deepEqual(timesAt(NIGHT_MS - HOUR_MS), ['0', '0?', '1?', '1?'], 'the floor may lag')
})

test('a boot that was far ahead moves no later ones while the clock has an old date', (t) => {
  const oldMs = NIGHT_MS - 24 * HOUR_MS
  const entries = [
    during('a', 5_000, NIGHT_MS + 4_000 * HOUR_MS),
    during('b', 5_000, NIGHT_MS),
    during('c', 5_000, oldMs),
  ]
  const now = { boot: 'c', uptimeMs: 5_000, wallMs: oldMs, floorMs: NIGHT_MS + HOUR_MS }
  const hours = withCorrectedTimes(entries, now).map(({ atMs }) => (atMs - NIGHT_MS) / HOUR_MS)
  t.deepEqual(hours, [0, 1, 4_000])
})

test('setting the clock after the start is recorded once', async (t) => {
  const [clock, messages] = [new ManualClock(), [] as string[]]
  const record = ({ message }: Occurrence) => void messages.push(message)
  let stepMs = 0
  watchClock(clock, () => clock.monotonicMs() - stepMs, { record, recordRepeatable: record })
  stepMs = 3 * HOUR_MS
  await clock.advance(2 * HOUR_MS)
  t.deepEqual([messages, clock.pending], [['the clock has been set forward by 3 hours'], 0])
})

function problem(isShared: boolean, beganMs: number, endedMs?: number): SentEntry[] {
  const began = entry(beganMs, { kind: 'problem-began', problem: 'p', isShared })
  if (endedMs === undefined) return [began]
  return [began, entry(endedMs, { kind: 'problem-ended', problem: 'p', isShared })]
}

/** Merges the entries of each node as a query would. A node whose name starts with `w` is a worker. */
function merged(byNode: Record<string, SentEntry[]>, sinceMs = 0): string {
  const now = { boot: 'a', uptimeMs: 0, wallMs: NIGHT_MS }
  const nodes = Object.entries(byNode).map(([nodeId, own]) => {
    const content = {
      entries: own.map((each) => ({ ...each, boot: '', uptimeMs: 0 })),
      warnings: [],
    }
    const { entries } = nodeTimeline(content, { sinceMs, nowMs: NIGHT_MS, limit: 99 }, now)
    return { nodeId, hostname: nodeId, isManager: !nodeId.startsWith('w'), entries }
  })
  return mergeEntries(nodes, { sinceMs })
    .map(({ json }) => `${json.Node}:${json.Kind.split('-')[1]}@${Date.parse(json.Time)}`)
    .join(' ')
}

test('a problem appears once, and ends when the first manager saw it end', (t) => {
  const nodes = {
    a: problem(true, 10, 90),
    b: [...problem(true, 11, 20), ...problem(true, 30, 40)],
  }
  t.is(merged(nodes), 'a:began@10 b:ended@20 b:began@30 b:ended@40')
  t.is(merged(nodes, 35), 'b:ended@40')
  t.is(merged(nodes, 50), '')
  t.is(merged({ a: problem(true, 10) }, 50), 'a:began@10', 'it still lasts')
})

test("a problem of the nodes' own views lasts while any of them has it", (t) => {
  t.is(merged({ a: problem(false, 10, 20), w: problem(false, 11, 30) }), 'a:began@10 w:ended@30')
})

function leaderless(message: string, beganMs: number, endedMs: number): SentEntry[] {
  return [
    entry(beganMs, { kind: 'problem-began', problem: 'quorum-lost', message }),
    entry(endedMs, { kind: 'problem-ended', problem: 'quorum-lost' }),
  ]
}

test("a node that was cut off does not hide another's loss of the quorum", (t) => {
  const a = leaderless('x', 0, 90_000)
  const withB = (message: string, ms: number) => merged({ a, b: leaderless(message, ms, 80_000) })
  t.is(withB('x', 53_000), 'a:began@0 b:began@53000 b:ended@80000 a:ended@90000')
  t.is(withB('y', 5), 'a:began@0 b:began@5 b:ended@80000 a:ended@90000')
  t.is(withB('x', 5), 'a:began@0 a:ended@90000')
})

test('the warning about missing entries agrees with the number of nodes', (t) => {
  const nodes = ['a', 'c'].map((Node) => ({ NodeID: Node, Node, Reason: 'it is unreachable' }))
  t.deepEqual([nodes, nodes.slice(1)].flatMap(unansweredWarnings), [
    'the entries of a and c are missing (they are unreachable)',
    'the entries of c are missing (it is unreachable)',
  ])
})

test("a change of a node's availability is a shared entry, and its other changes are none", (t) => {
  const store = { index: 1, get: () => undefined, audit: () => [] }
  const [active, drained] = ['active', 'drain'].map((Availability) => ({
    spec: { Availability },
    description: { hostname: 'a' },
  }))
  const found = (before: unknown, after: unknown) =>
    occurrenceOf(store, { table: 'nodes', id: 'n', before, after } as never)
  const message = 'availability changed from active to drain'
  t.like(found(active, drained), { id: 'n-1', isShared: true, subject: 'a', message })
  t.is(found(drained, drained) ?? found(undefined, active), undefined)
})

test('the problems of a removed node, and then of its site, do not end as if it were back', async (t) => {
  const [journal, store] = [(await setUp(t)).open(), new Store()]
  const spec = { ...nodeDraft('a').spec, Labels: { 'skein.site': 'north' } }
  for (const id of ['a', 'b'])
    writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft(id, { spec }) })
  const began = { kind: 'problem-began', severity: 'critical', message: '' } as const
  journal.record({ ...began, problem: 'node-down', subjectId: 'a' })
  journal.record({ ...began, problem: 'site-offline', subjectId: 'site:north' })
  const remove = async (id: string): Promise<string | undefined> => {
    const before = store.get('nodes', id)
    writeTo(store, { type: 'remove', table: 'nodes', id })
    recordRemoval(journal, store, { table: 'nodes', id, before } as never)
    return (await journal.read()).entries.at(-1)?.message
  }
  t.is(await remove('a'), 'node-down no longer applies, because the node was removed')
  t.is(
    await remove('b'),
    "site-offline no longer applies, because the site's last node was removed",
  )
  t.deepEqual(journal.openProblems(), [])
  await journal.settled()
})

test('on a terminal, nothing is too wide or lost, and failovers and power cuts are marked', (t) => {
  const row = { Time: '2026-03-01 02:14:09', Node: 'n2', Problem: '', Subject: 'db', Severity: '' }
  const rows = [
    { ...row, Kind: 'standby-takeover', Message: 'the standby of replica 1 took over from n1' },
    { ...row, Kind: 'service-created', Subject: 'Q'.repeat(63), Message: `a ${'Z'.repeat(99)}` },
    { ...row, Kind: 'power-cut', Time: '2026-03-02 00:00:01?', Message: 'started\u001B[2J' },
  ]
  for (const columns of [40, 80, 200, Infinity]) {
    const text = terminalText(rows, { columns })
    t.true(
      text.split('\n').every(({ length }) => length <= columns),
      text,
    )
    t.deepEqual([text.match(/Q/g)?.length, text.match(/Z/g)?.length], [63, 99])
    t.regex(
      text,
      /^2026-03-01\n!! 02:14:09 +db +FAILOVER on n2:[^!]+\n2026-03-02\n!! 00:00:01\? db +POWER CUT:/,
    )
    t.false(text.includes('\u001B'))
  }
  t.true(terminalText(rows, { columns: 80, hasColours: true }).includes('\u001B[31m!! '))
  const planned = { ...row, Kind: 'standby-takeover', Severity: 'info', Message: 'planned' }
  t.is(terminalText([planned], { columns: 80 }), '2026-03-01\n   02:14:09  db  on n2: planned\n')
})

test("a deployment appears once, and a worker cannot replace or end a manager's entry", (t) => {
  const at = (atMs: number) => entry(atMs, { id: 'same', isShared: true })
  t.is(merged({ a: [at(6)], b: [at(5)], w: [at(4)] }), 'b:updated@5')
  t.is(merged({ a: problem(true, 10), w: problem(true, 11, 12) }), 'a:began@10')
})

test("control characters in another node's entries are escaped", (t) => {
  const entries = [entry(1, { subject: 'a\u001B[2J', message: 'b\nc' })]
  const [first] = mergeEntries([{ nodeId: 'n', hostname: 'n\r', isManager: false, entries }], {
    sinceMs: 0,
  })
  t.like(first?.json, { Node: 'n\\r', Subject: 'a\\u001b[2J', Message: 'b\\nc' })
})

function service(replicas: number, specVersion: number, state?: string) {
  return { spec: serviceSpec('web', replicas), specVersion, updateStatus: state && { state } }
}

test("each step of a deployment is one entry, and the autoscaler's changes are none", (t) => {
  const store = { index: 1, get: () => undefined, audit: () => [] }
  const versions = [
    service(1, 1),
    service(2, 1),
    service(3, 2),
    { ...service(3, 2, 'updating'), canary: { state: 'updating' } },
    { ...service(3, 2, 'updating'), canary: { state: 'waiting' } },
    { ...service(3, 2, 'updating'), canary: { state: 'waiting' } },
    service(3, 2, 'updating'),
    service(3, 2, 'paused'),
    service(1, 3, 'rollback_started'),
    service(1, 3, 'rollback_completed'),
    undefined,
  ]
  const kinds = versions.map((after, index) => {
    const change = { table: 'services', id: 's', before: versions[index - 1], after }
    return occurrenceOf(store, change as never)?.kind ?? '-'
  })
  t.is(
    kinds.join(' '),
    'service-created - service-updated - canary-waiting - canary-promoted ' +
      'update-paused rollback-started rollback-completed service-removed',
  )
})

test('only the exits that nobody asked for are crashes', (t) => {
  const task = { 'com.docker.swarm.service.id': 's', execDuration: '1' }
  const run = (actions: string[], attributes: Record<string, string>, isNewBoot = false) => {
    const kinds: string[] = []
    const record = ({ kind }: Occurrence) => void kinds.push(kind)
    const recorder = { record, recordRepeatable: record }
    const watch = new CrashWatch({ recorder, isNewBoot, shouldKeepRunning: () => false })
    for (const action of [...actions, 'die'])
      watch.onEvent({ type: 'container', action, id: 'c', attributes })
    return kinds.join()
  }
  t.is(run([], { ...task, exitCode: '3' }), 'task-crashed')
  t.is(run([], { ...task, exitCode: '0' }), '')
  t.is(run(['kill'], { ...task, exitCode: '143', signal: '15' }), '')
  t.is(run(['kill'], { ...task, exitCode: '3', signal: '1' }), 'task-crashed')
  t.is(run(['health_status: unhealthy', 'kill'], { ...task, exitCode: '0' }), 'task-crashed')
  t.is(run(['oom'], { ...task, exitCode: '137' }), 'oom-kill')
  t.is(run([], { exitCode: '1', execDuration: '0' }), '', 'a one-off command')
  t.is(run([], { 'com.docker.swarm.service.id': 's', exitCode: '143' }, true), '', 'a shutdown')
})
