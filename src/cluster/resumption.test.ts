/** Tests for when a failed member tries to restart, and for what is logged. */
import test from 'ava'
import { SwarmError, type ErrorCode } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { seededRandom } from '../base/random.ts'
import { ManualClock } from '../control/testing/manual-clock.ts'
import { RESUME_BACKOFF_MAX_MS, RESUME_BACKOFF_MIN_MS, RESUME_STABLE_MS } from './limits.ts'
import { Resumption, isTransient, outageError } from './resumption.ts'

/** Returns a logger that appends its messages to `lines`. */
function recordingLogger(lines: string[]): Logger {
  const record = (_fields: object, message: string): void => void lines.push(message)
  return {
    debug: record,
    info: record,
    warn: record,
    error: record,
    child: () => recordingLogger(lines),
  }
}

/** A node whose restart attempts fail with `cause` for as long as `cause` is set. */
class Fixture {
  readonly clock = new ManualClock()
  readonly lines: string[] = []
  readonly attemptsMs: number[] = []
  readonly resumption: Resumption
  cause: SwarmError | undefined
  failure: SwarmError | undefined
  hostChanged = (): void => {}
  /** Each attempt waits for this promise. */
  gate: Promise<void> = Promise.resolve()

  constructor(code: ErrorCode = 'UNAVAILABLE') {
    this.cause = new SwarmError(code, 'mesh: cannot listen')
    this.resumption = new Resumption(
      {
        clock: this.clock,
        random: seededRandom(7),
        log: recordingLogger(this.lines),
        onHostChange: (listener) => {
          this.hostChanged = listener
          return () => (this.hostChanged = () => {})
        },
      },
      {
        isNeeded: () => this.failure !== undefined && isTransient(this.failure),
        attempt: (log) => this.#attempt(log),
      },
    )
  }

  fail(): void {
    this.failure = outageError('out', this.cause)
    this.resumption.failed(this.failure)
  }

  async #attempt(log: Logger): Promise<void> {
    this.attemptsMs.push(this.clock.monotonicMs())
    log.info({}, 'a step of the attempt')
    await this.gate
    if (this.cause !== undefined) {
      this.fail()
      return
    }
    this.failure = undefined
    this.resumption.succeeded()
  }

  /** The delays between consecutive attempts. */
  get pausesMs(): number[] {
    return this.attemptsMs.slice(1).map((atMs, index) => atMs - (this.attemptsMs[index] ?? 0))
  }
}

const HOUR_MS = 3_600_000

test('attempts continue with increasing backoff until one succeeds', async (t) => {
  const fixture = new Fixture()
  fixture.fail()
  await fixture.clock.advance(HOUR_MS)
  t.true(fixture.attemptsMs.length >= HOUR_MS / RESUME_BACKOFF_MAX_MS)
  t.true(fixture.pausesMs.every((pauseMs) => pauseMs <= RESUME_BACKOFF_MAX_MS))
  t.true(fixture.pausesMs.some((pauseMs) => pauseMs > RESUME_BACKOFF_MAX_MS / 2))
  fixture.cause = undefined
  await fixture.clock.advance(RESUME_BACKOFF_MAX_MS)
  t.is(fixture.failure, undefined)
  t.is(fixture.clock.pending, 0)
  await fixture.resumption.stop()
})

test('each cause is logged once, and an attempt is only logged if its outcome is new', async (t) => {
  const fixture = new Fixture()
  const outageMessage = 'this node is not participating in the swarm'
  fixture.fail()
  await fixture.clock.advance(HOUR_MS)
  t.deepEqual(fixture.lines, [outageMessage])
  for (const bytes of [0, 4_096, 8_192]) {
    fixture.cause = new SwarmError('STORAGE_FULL', `disk: ${bytes} bytes are free`)
    await fixture.clock.advance(HOUR_MS)
  }
  t.deepEqual(fixture.lines, [outageMessage, outageMessage, 'a step of the attempt'])
  fixture.cause = undefined
  await fixture.clock.advance(HOUR_MS)
  t.deepEqual(fixture.lines.slice(3), ['a step of the attempt'])
  fixture.cause = new SwarmError('STORAGE_FULL', 'disk: full')
  fixture.fail()
  t.deepEqual(fixture.lines.slice(4), [outageMessage], 'a new outage is logged again')
  await fixture.resumption.stop()
})

test('corrupt data is never retried', async (t) => {
  const fixture = new Fixture('STORAGE_CORRUPT')
  fixture.fail()
  fixture.hostChanged()
  await fixture.clock.advance(HOUR_MS)
  t.deepEqual(fixture.attemptsMs, [])
  t.regex(fixture.failure?.message ?? '', /see docs\/guides\/troubleshooting\.md/)
})

test('a host change triggers the next attempt early', async (t) => {
  const fixture = new Fixture()
  fixture.fail()
  await fixture.clock.advance(HOUR_MS)
  fixture.cause = undefined
  fixture.hostChanged()
  await fixture.clock.advance(2 * RESUME_BACKOFF_MIN_MS)
  t.is(fixture.failure, undefined)
  await fixture.resumption.stop()
})

test('a member that keeps failing is restarted less and less often', async (t) => {
  const fixture = new Fixture()
  fixture.cause = undefined
  const full = outageError('out', new SwarmError('STORAGE_FULL', 'disk: full'))
  const failMembership = (): void => {
    fixture.failure = full
    fixture.resumption.failed(full)
  }
  for (let round = 0; round < 12; round += 1) {
    failMembership()
    await fixture.clock.advance(RESUME_BACKOFF_MAX_MS)
    t.is(fixture.failure, undefined)
  }
  t.is(fixture.attemptsMs.length, 12)
  const beforeMs = fixture.clock.monotonicMs()
  await fixture.clock.advance(RESUME_STABLE_MS)
  failMembership()
  await fixture.clock.advance(RESUME_BACKOFF_MIN_MS)
  const lastMs = fixture.attemptsMs.at(-1) ?? 0
  t.true(lastMs > beforeMs, 'a membership that was stable is resumed promptly')
  await fixture.resumption.stop()
})

test('leaving waits for the current attempt and suspends further attempts', async (t) => {
  const fixture = new Fixture()
  const open = Promise.withResolvers<void>()
  fixture.gate = open.promise
  fixture.fail()
  await fixture.clock.advance(RESUME_BACKOFF_MAX_MS)
  t.is(fixture.attemptsMs.length, 1)
  const events: string[] = []
  const left = fixture.resumption.suspendFor(async () => {
    events.push('leaving')
    await fixture.clock.advance(HOUR_MS)
    return 'left'
  })
  await fixture.clock.advance(1)
  t.deepEqual(events, [])
  open.resolve()
  t.is(await left, 'left')
  t.is(fixture.attemptsMs.length, 1)
  await fixture.clock.advance(RESUME_BACKOFF_MAX_MS)
  t.true(fixture.attemptsMs.length > 1, 'attempts resume if the node did not leave')
  await fixture.resumption.stop()
  t.is(fixture.clock.pending, 0)
  const { length } = fixture.attemptsMs
  fixture.hostChanged()
  await fixture.clock.advance(HOUR_MS)
  t.is(fixture.attemptsMs.length, length)
})
