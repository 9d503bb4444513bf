import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import type { Limitation } from '../../store/tables/node-limitations.ts'
import {
  QUIET_MS,
  REPAIRS_TOLERATED,
  RETRY,
  RepairLoop,
  SETTLE_MS,
  SPACING,
} from './repair-loop.ts'

class Fixture {
  readonly clock = new ManualClock()
  readonly reported = new Map<string, Limitation | undefined>()
  readonly loop: RepairLoop
  checks = 0

  constructor(onCheck: (loop: RepairLoop) => boolean) {
    const components = { clock: this.clock, log: silentLogger, limitations: this.reported }
    const repair = (): Promise<boolean> => {
      this.checks += 1
      return Promise.try(onCheck, this.loop)
    }
    this.loop = new RepairLoop(components, { subject: 'the table', repair })
    this.loop.request()
  }

  get messages(): string[] {
    return [...this.reported.values()].flatMap((limitation) => limitation?.message ?? [])
  }

  async checksDuring(durationMs: number): Promise<number> {
    const before = this.checks
    await this.clock.advance(durationMs)
    return this.checks - before
  }
}

test('a burst of events causes one check, and an idle loop none', async (t) => {
  const fixture = new Fixture(() => true)
  fixture.loop.request()
  t.is(await fixture.checksDuring(SETTLE_MS), 1)
  t.is(await fixture.checksDuring(10 * QUIET_MS), 0)
})

test('a conflict slows the repairs down, and is reported until it ends', async (t) => {
  let isFighting = true
  const fixture = new Fixture((loop) => {
    if (isFighting) loop.request()
    return isFighting
  })
  t.is(await fixture.checksDuring(REPAIRS_TOLERATED * SPACING.minMs), REPAIRS_TOLERATED)
  t.deepEqual(fixture.messages, [])
  await fixture.clock.advance(QUIET_MS)
  t.is(await fixture.checksDuring(6 * SPACING.maxMs), 6)
  t.regex(fixture.messages.join(), /another program keeps changing the table$/)
  isFighting = false
  await fixture.clock.advance(QUIET_MS)
  t.deepEqual(fixture.messages, [])
  fixture.loop.request()
  t.is(await fixture.checksDuring(SETTLE_MS), 1)
})

test('a failed check is repeated without an event, ever more slowly, until it succeeds', async (t) => {
  let isBroken = true
  const fixture = new Fixture(() => {
    if (isBroken) throw new SwarmError('RUNTIME_FAILED', 'nft: was killed')
    return false
  })
  t.is(await fixture.checksDuring(2 * RETRY.minMs), 2)
  await fixture.clock.advance(2 * RETRY.maxMs)
  t.is(await fixture.checksDuring(5 * (RETRY.maxMs + SETTLE_MS)), 5)
  t.deepEqual(fixture.messages, ['cannot check or repair the table: nft: was killed'])
  isBroken = false
  t.is(await fixture.checksDuring(5 * RETRY.maxMs), 1)
  t.deepEqual(fixture.messages, [])
})

test('checks that change nothing or fail are not a conflict', async (t) => {
  const fixture: Fixture = new Fixture((loop) => {
    loop.request()
    if (fixture.checks % 2 === 0) throw new SwarmError('RUNTIME_FAILED', 'nft: was killed')
    return false
  })
  t.is(await fixture.checksDuring(100 * SPACING.minMs), 100)
  t.deepEqual(fixture.messages, [])
  fixture.loop.stop()
  t.is(await fixture.checksDuring(QUIET_MS), 0)
})
