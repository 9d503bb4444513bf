/** Tests the time floor on real files, across boots with a simulated clock. */
import { mkdir, mkdtemp, open, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { flooredTimeMs, isClockBehind, wallTimeText } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { until } from '../base/testing/until.ts'
import { ManualClock } from '../control/testing/manual-clock.ts'
import { TIME_FLOOR_FILE, TimeFloor } from './time-floor.ts'

const MINUTE_MS = 60_000
const DAY_MS = 24 * 60 * MINUTE_MS

async function newDirectory(t: ExecutionContext): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-floor-'))
  t.teardown(() => rm(directory, { recursive: true }))
  return directory
}

async function boot(directory: string, time: string) {
  const timers = new ManualClock()
  const state = { offsetMs: Date.parse(time) - timers.monotonicMs(), isSynchronised: false }
  const clock = {
    monotonicMs: () => timers.monotonicMs(),
    after: timers.after.bind(timers),
    wallMs: () => timers.monotonicMs() + state.offsetMs,
    floorMs: () => floor.floorMs(),
  }
  const synchronisedMs = () => (state.isSynchronised ? clock.wallMs() : undefined)
  const floor: TimeFloor = new TimeFloor({ clock, log: silentLogger, synchronisedMs })
  await floor.start(directory)
  return {
    clock,
    timers,
    /** The floor, to the nearest hour. */
    hour: () => wallTimeText(floor.floorMs() + 30 * MINUTE_MS).slice(0, 13),
    setClock(to: string, { isSynchronised }: { isSynchronised: boolean }): void {
      Object.assign(state, { offsetMs: Date.parse(to) - timers.monotonicMs(), isSynchronised })
    },
    [Symbol.asyncDispose]: () => floor[Symbol.asyncDispose](),
  }
}

/** Runs for a day, and returns the floor at the start and whether the clock was behind it. */
async function runForDay(directory: string, time: string): Promise<[string, boolean]> {
  await using node = await boot(directory, time)
  const result: [string, boolean] = [node.hour(), isClockBehind(node.clock)]
  node.timers.jump(DAY_MS)
  return result
}

test('the floor counts the running time, whatever the clock shows at boot', async (t) => {
  const directory = await newDirectory(t)
  t.deepEqual(await runForDay(directory, '2026-03-01'), ['2026-03-01T00', false])
  t.deepEqual(await runForDay(directory, '2026-03-01'), ['2026-03-02T00', true])
  t.deepEqual(await runForDay(directory, '1970-01-01'), ['2026-03-03T00', true])
  t.deepEqual(await runForDay(directory, '2090-01-01'), ['2026-03-04T00', false])
  t.deepEqual(await runForDay(directory, '2026-03-05'), ['2026-03-05T00', false])
})

test('the floor jumps in either direction, but only to a synchronised clock', async (t) => {
  await using node = await boot(await newDirectory(t), '2026-03-01')
  node.setClock('2030-01-01', { isSynchronised: false })
  t.deepEqual([node.hour(), flooredTimeMs(node.clock)], ['2026-03-01T00', Date.UTC(2030, 0)])
  node.setClock('2030-01-01', { isSynchronised: true })
  t.is(node.hour(), '2030-01-01T00')
  node.setClock('2027-01-01', { isSynchronised: false })
  t.is(flooredTimeMs(node.clock), Date.UTC(2030, 0))
  node.setClock('2027-01-01', { isSynchronised: true })
  t.deepEqual([node.hour(), isClockBehind(node.clock)], ['2027-01-01T00', false])
})

test('a crystal that runs fast does not put the floor ahead of a battery-backed clock', async (t) => {
  await using node = await boot(await newDirectory(t), '2026-01-01')
  node.timers.jump(365 * DAY_MS * 1.000_05)
  node.setClock('2027-01-01', { isSynchronised: false })
  t.false(isClockBehind(node.clock))
})

test('an implausible clock does not start the floor', async (t) => {
  for (const time of ['1970-01-01', '2090-01-01']) {
    const [hour] = await runForDay(await newDirectory(t), time)
    t.true(hour >= '2025' && hour < '2036', hour)
  }
})

test('a power cut keeps the last save, or the one before it if that is torn', async (t) => {
  const [directory, afterCut] = [await newDirectory(t), await newDirectory(t)]
  const path = join(directory, TIME_FLOOR_FILE)
  await using node = await boot(directory, '2026-03-01')
  const { ino, size } = await stat(path)
  for (const sequence of [2, 3]) {
    node.timers.jump(DAY_MS)
    await node.timers.advance(0)
    await until('a save', async () =>
      RegExp(`^${sequence} `, 'm').test(await readFile(path, 'utf8')),
    )
  }
  t.like(await stat(path), { ino, size })
  const saved = await readFile(path)
  for (const [damagedOffset, expected] of [
    [5, '2026-03-03T00'],
    [4096 + 5, '2026-03-02T00'],
  ] as const) {
    await writeFile(join(afterCut, TIME_FLOOR_FILE), saved)
    await using file = await open(join(afterCut, TIME_FLOOR_FILE), 'r+')
    await file.write('x', damagedOffset)
    t.deepEqual(await runForDay(afterCut, '1970-01-01'), [expected, true])
  }
})

test('a file that is damaged, or deleted before a restart, starts a new floor', async (t) => {
  const directory = await newDirectory(t)
  await writeFile(join(directory, TIME_FLOOR_FILE), '9 99999999999999 1 ')
  {
    await using node = await boot(directory, '2030-01-01')
    t.is(node.hour(), '2030-01-01T00')
    await rm(join(directory, TIME_FLOOR_FILE))
  }
  t.deepEqual(await runForDay(directory, '2026-03-01'), ['2026-03-01T00', false])
})

test('the floor continues in memory if its file cannot be opened or written', async (t) => {
  for (const spoil of [
    (path: string) => mkdir(path),
    (path: string) => symlink('/dev/full', path),
  ]) {
    const directory = await newDirectory(t)
    await spoil(join(directory, TIME_FLOOR_FILE))
    await using node = await boot(directory, '2026-03-01')
    await node.timers.advance(60 * MINUTE_MS)
    t.is(node.hour(), '2026-03-01T01')
  }
})
