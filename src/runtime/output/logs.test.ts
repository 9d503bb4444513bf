import { appendFileSync, existsSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { mkdtempSync, readFileSync, truncateSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import * as fc from 'fast-check'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { readLines } from '../testing/log-lines.ts'
import type { LogLine, LogQuery } from './task-log.ts'
import { followLog } from '../operations/follow-log.ts'
import { ConmonRotation } from './conmon-rotation.ts'
import type { LogReader } from './log-file.ts'
import { READER_LAG_BYTES_MAX, logLimits } from './log-limits.ts'
import { LogRotation } from './log-rotation.ts'
import { OpenReaders } from './open-readers.ts'
import { RawReader } from './raw-log.ts'

const TIME = '2026-01-01T10:00:00.000000001+00:00'
const LIMITS = logLimits({ Options: { 'max-size': '1k', 'max-file': '3' } })

/** A task directory whose log is written the way conmon writes it. */
class TestLog {
  readonly files = new TaskFiles(mkdtempSync(join(tmpdir(), 'skein-logs-')))
  readonly components = { clock: systemClock, log: silentLogger, readers: new OpenReaders() }
  isFinished = true

  constructor(t: ExecutionContext) {
    t.teardown(() => rmSync(this.files.directory, { recursive: true }))
  }

  write(...lines: readonly string[]): void {
    appendFileSync(this.files.log, lines.map((line) => `${TIME} stdout F ${line}\n`).join(''))
  }

  reopen(): void {
    writeFileSync(`${this.files.log}.tmp`, '')
    renameSync(`${this.files.log}.tmp`, this.files.log)
  }

  /** Creates a rotation in the state that a freshly started daemon would have. */
  rotation(): ConmonRotation {
    return new ConmonRotation(this.files, LIMITS, () => {
      for (const reader of this.components.readers.forTask(this.files)) reader.openNewFiles()
    })
  }

  finish(): Promise<void> {
    return new LogRotation(this.components, this.files, LIMITS).finish()
  }

  read(query: LogQuery = {}): AsyncGenerator<LogLine> {
    const isFinished = (): Promise<boolean> => Promise.resolve(this.isFinished)
    return readLines(this.files, query, { ...this.components, isFinished })
  }

  async text(query: LogQuery = {}): Promise<string> {
    const lines = await collect(this.read(query))
    return lines.map(({ line, isPartial }) => (isPartial ? line : `${line}\n`)).join('')
  }
}

function collect(lines: AsyncIterable<LogLine>): Promise<LogLine[]> {
  return Readable.from(lines).toArray()
}

function numberedLines(from: number, count: number): string[] {
  return Array.from({ length: count }, (_, index) => String(from + index))
}

/** Reads a log's lines and asserts that it ends with the error that reports a gap. */
async function readIncomplete(t: ExecutionContext, log: AsyncIterable<LogLine>): Promise<string[]> {
  const lines: string[] = []
  const readAll = async (): Promise<void> => {
    for await (const { line, isGap } of log) lines.push(isGap ? 'gap' : line)
  }
  await t.throwsAsync(readAll, { code: 'RESOURCE_EXHAUSTED', message: /may be incomplete/ })
  return lines
}

test('max-size and max-file set the limits, and a log always has at least two files', (t) => {
  const sizes = (Options: Record<string, string>): number[] => {
    const { fileBytes, rotatedBytes } = logLimits({ Options })
    return [fileBytes / 1024, rotatedBytes / 1024]
  }
  t.deepEqual(sizes({ 'max-size': '10k', 'max-file': '5' }), [10, 40])
  t.deepEqual(sizes({ 'max-size': '10k' }), [5, 5])
  t.deepEqual(sizes({}), [2048, 8192])
  t.deepEqual(sizes({ 'max-size': 'big', 'max-file': 'many' }), [2048, 8192])
})

test('a last line without a newline appears unchanged once the task has ended', async (t) => {
  const [conmon, raw] = [new TestLog(t), new TestLog(t)]
  writeFileSync(conmon.files.log, `${TIME} stdout F a\n${TIME} stdout P b\n`)
  writeFileSync(raw.files.rawLog('stdout'), 'a\nb')
  for (const log of [conmon, raw]) {
    t.is(await log.text(), 'a\nb')
    t.is(await log.text({ follow: true, tail: 1 }), 'b')
    log.isFinished = false
    t.is(await log.text(), 'a\n')
  }
})

test('long lines and multi-byte characters stay intact across records and files', async (t) => {
  const log = new TestLog(t)
  const part = 'x'.repeat(8000)
  writeFileSync(log.files.log, `${TIME} stdout P ${part}\n`.repeat(20))
  appendFileSync(log.files.log, `${TIME} stdout P \u00C3\n`, 'latin1')
  new ConmonRotation(log.files, logLimits({}), () => {}).step()
  log.reopen()
  appendFileSync(log.files.log, `${TIME} stdout F \u00A9\n`, 'latin1')
  t.true((await log.text()) === `${part.repeat(20)}é\n`)
})

test('a tail can be longer than 100,000 lines', async (t) => {
  const log = new TestLog(t)
  writeFileSync(log.files.rawLog('stdout'), '\n'.repeat(100_010))
  t.is((await log.text({ tail: 100_005 })).length, 100_005)
})

test('a stalled follower can still read files that rotation has deleted', async (t) => {
  const log = new TestLog(t)
  const rotation = log.rotation()
  log.isFinished = false
  log.write('first')
  const follower = log.read({ follow: true })
  await follower.next()
  for (let from = 1000; from < 1200; from += 20) {
    log.write(...numberedLines(from, 20))
    rotation.step()
    log.reopen()
  }
  log.isFinished = true
  await log.finish()
  t.deepEqual(
    (await collect(follower)).map(({ line }) => line),
    numberedLines(1000, 200),
  )
  t.is(await log.text(), `${numberedLines(1160, 40).join('\n')}\n`)
  t.is(await log.text({ tail: 21 }), `${numberedLines(1179, 21).join('\n')}\n`)
  t.deepEqual(log.components.readers.forTask(log.files), [])
})

test('a follower that falls too far behind gets a gap notice, the remaining lines and an error', async (t) => {
  const log = new TestLog(t)
  const rotation = log.rotation()
  log.isFinished = false
  log.write('first')
  const follower = log.read({ follow: true })
  await follower.next()
  rotation.step()
  log.reopen()
  truncateSync(log.files.log, READER_LAG_BYTES_MAX + 1)
  for (const from of [1000, 1020, 1040]) {
    rotation.step()
    log.reopen()
    log.write(...numberedLines(from, 20))
  }
  rotation.step()
  log.isFinished = true
  t.deepEqual(await readIncomplete(t, follower), ['gap', ...numberedLines(1000, 60)])
})

test('a tail is complete no matter how much the task writes while it is being read', async (t) => {
  const log = new TestLog(t)
  const rotation = log.rotation()
  log.isFinished = false
  for (const line of ['a', 'b', 'c']) {
    log.write(line)
    rotation.step()
    log.reopen()
  }
  const tail = log.read({ tail: 2 })
  const first = tail.next()
  // The reader opens its files immediately, and reads them only in later turns of the event loop.
  while (log.components.readers.forTask(log.files).length === 0) await Promise.resolve()
  truncateSync(log.files.log, READER_LAG_BYTES_MAX + 1)
  for (const from of [1000, 1020, 1040, 1060, 1080]) {
    rotation.step()
    log.reopen()
    log.write(...numberedLines(from, 20))
  }
  t.like(await first, { value: { line: 'b' } })
  t.deepEqual(
    (await collect(tail)).map(({ line }) => line),
    ['c'],
  )
})

test('a tail has the right length when the task writes while the log is opened', async (t) => {
  const log = new TestLog(t)
  const { readers } = log.components
  const add = readers.add.bind(readers)
  readers.add = (...parameters) => {
    log.write('y')
    return add(...parameters)
  }
  t.is(await log.text({ tail: 2 }), 'y\ny\n')
})

test('a tail of a raw log reports the lines that it had to skip', async (t) => {
  const log = new TestLog(t)
  const path = log.files.rawLog('stdout')
  writeFileSync(path, 'a\nb\nc\n')
  const tail = readIncomplete(t, log.read({ tail: 1 }))
  const readers = (): LogReader[] => log.components.readers.forTask(log.files)
  while (readers().length === 0) await Promise.resolve()
  readers()
    .findLast((reader): reader is RawReader => reader instanceof RawReader && reader.path === path)
    ?.skipTo(4)
  t.is((await tail)[0], 'gap')
})

test('while the daemon is down, conmon can replace its file once without any loss', async (t) => {
  const log = new TestLog(t)
  log.write('a')
  log.rotation().step()
  log.reopen()
  log.write('b')
  t.is(await log.text(), 'a\nb\n')
  log.rotation().step()
  t.is(await log.text(), 'a\nb\n')
})

test('files that conmon replaced while the daemon was down are reported as a gap', async (t) => {
  const log = new TestLog(t)
  log.write('a')
  log.rotation().step()
  for (const line of ['b', 'lost', 'c']) {
    log.reopen()
    log.write(line)
  }
  utimesSync(join(log.files.logDirectory, 'next'), 1, 1)
  log.rotation().step()
  t.deepEqual(await readIncomplete(t, log.read()), ['a', 'b', 'gap', 'c'])
  t.is(await log.text({ tail: 1 }), 'c\n')
})

test('a log written by an older release is left alone until it exceeds its limit', async (t) => {
  const log = new TestLog(t)
  log.write('a')
  await log.finish()
  t.is(await log.text(), 'a\n')
  t.false(existsSync(log.files.logDirectory))
  log.write(...numberedLines(1000, 1000))
  await log.finish()
  t.is(await log.text(), `${numberedLines(1959, 41).join('\n')}\n`)
  t.deepEqual(readdirSync(log.files.logDirectory).toSorted(), ['1', '2'])
})

test('a raw log keeps its newest lines, and starts again when the task truncates it', async (t) => {
  const log = new TestLog(t)
  const path = log.files.rawLog('stdout')
  writeFileSync(path, `${numberedLines(1000, 1000).join('\n')}\n`)
  await log.finish()
  t.is(await log.text(), `${numberedLines(1590, 410).join('\n')}\n`)
  writeFileSync(path, 'fresh\n')
  t.is(await log.text(), 'fresh\n')
})

test('an attached client that falls too far behind a raw log gets an error', async (t) => {
  const log = new TestLog(t)
  await log.files.markStarted()
  const session = followLog(log.components, log.files)
  writeFileSync(log.files.rawLog('stdout'), '')
  truncateSync(log.files.rawLog('stdout'), 2 * READER_LAG_BYTES_MAX)
  await log.finish()
  mkdirSync(log.files.exitDirectory)
  writeFileSync(log.files.exit, '0')
  await t.throwsAsync(buffer(session.output), { message: /some output is missing/ })
  session.hangUp()
})

test('the tail is counted back from the end time, and a follower stops there', async (t) => {
  const log = new TestLog(t)
  log.isFinished = false
  log.write('1', '2', '3')
  appendFileSync(log.files.log, '2026-01-01T11:00:01.000000000+01:00 stdout F 4\n')
  const untilMs = Date.parse(TIME)
  t.is(await log.text({ untilMs, tail: 2, follow: true }), '2\n3\n')
  t.is(await log.text({ untilMs: untilMs - 1 }), '')
  t.is(await log.text({ untilMs: Date.now() + 20, tail: 1, follow: true }), '4\n')
})

test('an end time inside a log without timestamps is an error', async (t) => {
  const log = new TestLog(t)
  const path = log.files.rawLog('stdout')
  writeFileSync(path, 'early\nlate\n')
  const nowMs = Date.now()
  utimesSync(path, new Date(nowMs), new Date(nowMs + 60_000))
  await t.throwsAsync(log.text({ untilMs: nowMs + 30_000 }), { message: /no timestamps/ })
  t.is(await log.text({ untilMs: nowMs + 90_000 }), 'early\nlate\n')
})

/** Writes the files of a rotated log. A skipped number marks a gap. */
function writeRotated(log: TestLog, files: readonly (readonly [number, string])[]): void {
  rmSync(log.files.logDirectory, { recursive: true, force: true })
  mkdirSync(log.files.logDirectory)
  for (const [number, text] of files) {
    writeFileSync(join(log.files.logDirectory, String(number)), text, 'latin1')
  }
}

/** Returns the bytes that this process has read so far, so its tests must be serial. */
function bytesRead(): number {
  return Number(/rchar: (\d+)/.exec(readFileSync('/proc/self/io', 'latin1'))?.[1])
}

test.serial('a tail reads only the end of a large log', async (t) => {
  const [conmon, raw] = [new TestLog(t), new TestLog(t)]
  const text = 'x'.repeat(100)
  const records = `${TIME} stdout F ${text}\n`.repeat(20_000)
  const last = `${TIME} stderr P b\n${TIME} stdout F a\n${TIME} stderr F c\n`
  writeRotated(conmon, [...[records, records, last, ''].entries()])
  writeFileSync(raw.files.rawLog('stdout'), `${`${text}\n`.repeat(40_000)}a\nbc\n`)
  for (const log of [conmon, raw]) {
    for (const query of [{}, { follow: true }, { since: TIME, untilMs: Date.now() + 1000 }]) {
      const before = bytesRead()
      t.is(await log.text({ ...query, tail: 10 }), `${`${text}\n`.repeat(8)}a\nbc\n`)
      t.true(bytesRead() - before < 256 * 1024, `${bytesRead() - before} bytes`)
    }
  }
})

test('a tail is the end of the whole log, whatever its parts, gaps and times', async (t) => {
  const log = new TestLog(t)
  const timeAt = (second: number): string => `2026-01-01T11:00:0${second}.5+01:00`
  const record = fc
    .tuple(
      fc.nat(9).map(timeAt),
      fc.constantFrom('stdout F', 'stdout F', 'stdout P', 'stderr F', 'stderr P', 'torn'),
      fc.constantFrom('', 'a', 'b c', '\u00C3', '\u00A9', 'x'.repeat(5000)),
    )
    .map((fields) => `${fields.join(' ')}\n`)
  const longLine = fc.constant(`${TIME} stdout P ${'y'.repeat(8000)}\n`.repeat(20))
  const part = fc.oneof({ arbitrary: record, weight: 40 }, { arbitrary: longLine, weight: 1 })
  const file = fc.tuple(fc.boolean(), fc.array(part, { maxLength: 12 }))
  const range = fc.record(
    { since: fc.nat(5).map(timeAt), untilMs: fc.nat(9).map((at) => Date.parse(timeAt(at))) },
    { requiredKeys: [] },
  )
  const read = async (query: LogQuery): Promise<string[]> => {
    const lines: string[] = []
    try {
      for await (const line of log.read(query)) lines.push(JSON.stringify(line))
    } catch (error) {
      t.like(error, { code: 'RESOURCE_EXHAUSTED' })
    }
    return lines
  }
  const parameters = [fc.array(file, { maxLength: 4 }), range, fc.nat(8), fc.boolean()] as const
  const property = fc.property(...parameters, async (files, query, tail, isFinished) => {
    // A tail leaves out a part that is followed by too much output of the other stream.
    const isLarge = files.some(([, parts]) => parts.join('').length > 60_000)
    let number = 0
    const texts = files.map(([followsGap, parts]) => {
      const text = parts.join('')
      number += followsGap ? 2 : 1
      return [number, isLarge ? text.replaceAll('stderr P', 'stderr F') : text] as const
    })
    writeRotated(log, texts)
    log.isFinished = isFinished
    const expected = tail === 0 ? [] : (await read(query)).slice(-tail)
    return (await read({ ...query, tail })).join() === expected.join()
  })
  await t.notThrowsAsync(fc.assert(property, { numRuns: 100 }))
})
