import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { timeoutSignal } from '../../base/testing/until.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { Store } from '../../store/store.ts'
import { FINAL_COPY_WAIT_MS, RELIEF_TIMEOUT_MS } from '../../store/takeover-rule.ts'
import { taskDraft } from '../../store/testing/fixtures.ts'
import { HEARTBEAT_METHOD } from './heartbeat-method.ts'
import type { PairCopy } from './interfaces.ts'
import { PairSide, type SideComponents } from './pair-side.ts'
import type { SlotRunner } from './slot-activity.ts'

const NODES = { primaryNodeId: 'a', standbyNodeId: 'b' }
const PAIR = { ...NODES, id: 'pair', serviceId: 'service', slot: 1, turn: 0, delayMs: 5_000 }

function waitingRunner(err?: string): SlotRunner {
  const task = taskDraft('task')
  const status = { ...task.status, state: 'ready', err }
  return {
    task,
    status,
    record: {},
    shouldRun: true,
    gatePosition: 'waiting',
  } as unknown as SlotRunner
}

/** Returns a standby whose primary is stuck. `hear` advances the clock and delivers a heartbeat. */
function setUp() {
  let nowMs = 0
  const copies: Record<'a' | 'b', PairCopy> = { a: { state: 'current' }, b: { state: 'current' } }
  const components: SideComponents = {
    clock: { ...systemClock, monotonicMs: () => nowMs },
    log: silentLogger,
    random: systemRandom,
    store: new Store(),
    copyOf: ({ isPrimary }) => (isPrimary ? copies.a : copies.b),
    isAlone: () => false,
    wake() {},
  }
  const primary = new PairSide(components, { pair: PAIR, turn: 0, nodeId: 'a' })
  const standby = new PairSide(components, { pair: PAIR, turn: 0, nodeId: 'b' })
  const hear = (afterMs = 0) => {
    nowMs += afterMs
    primary.update([waitingRunner('its device is unplugged')])
    for (const message of HEARTBEAT_METHOD.request().parse([primary.message]))
      standby.rule.onMessage(message, nowMs)
    standby.update([waitingRunner()])
    return standby.state
  }
  const wait = (durationMs: number) => {
    nowMs += durationMs
    standby.update([waitingRunner()])
    return standby.state
  }
  hear()
  return { standby, copies, hear, wait }
}

test("a standby takes over as soon as a stuck primary's final copy has ended", (t) => {
  const { copies, hear } = setUp()
  copies.a = { state: 'current', isCopying: true }
  t.is(hear(PAIR.delayMs).verdict, 'stand-by')
  copies.a = { state: 'current', isCopying: false }
  t.is(hear().verdict, 'run')
})

test('a final copy that hangs delays the takeover only for a while', (t) => {
  const { copies, hear } = setUp()
  copies.a = { state: 'current', isCopying: true }
  t.is(hear(FINAL_COPY_WAIT_MS).verdict, 'stand-by')
  t.is(hear(PAIR.delayMs).verdict, 'run')
})

test('a request is withdrawn when its own final copy fails', async (t) => {
  const { standby, copies, hear } = setUp()
  const taken = standby.takeOver({ acceptsStale: false, signal: timeoutSignal() })
  copies.b = { state: 'current', error: 'an old error', refused: 'an earlier request' }
  hear()
  copies.b = { state: 'current', error: 'the disk is full', refused: standby.message.request }
  hear()
  await t.throwsAsync(taken, { message: /the final copy failed: the disk is full/ })
  t.is(standby.message.request, undefined)
})

test('an edited copy is not described as older than the primary', (t) => {
  const { copies, hear } = setUp()
  copies.b = { state: 'stale', error: 'it has been modified' }
  t.is(hear().obstacle, 'its copy is not current (it has been modified)')
})

/** Returns a standby that has never heard its primary, and that the leader has asked to take over. */
function requestedStandby() {
  const clock = new ManualClock()
  const components: SideComponents = {
    ...{ clock, log: silentLogger, random: systemRandom, store: new Store() },
    copyOf: () => ({ state: 'current' }),
    isAlone: () => false,
    wake() {},
  }
  const pair = { ...PAIR, isRequested: true } as const
  const standby = new PairSide(components, { pair, turn: 0, nodeId: 'b' })
  const update = (): boolean => standby.update([waitingRunner()])
  update()
  return { clock, standby, update }
}

test("the leader's request starts the task only after the primary's final copy", (t) => {
  const { clock, standby, update } = requestedStandby()
  update()
  t.is(standby.state.verdict, 'stand-by')
  const granted = standby.message.request
  standby.rule.onMessage({ id: PAIR.id, turn: 0, activity: 'idle', granted }, clock.monotonicMs())
  update()
  t.is(standby.state.verdict, 'run')
  t.is(standby.report.hasDeclined, undefined)
})

test('only a takeover that the primary has granted is planned', (t) => {
  const waiting = waitingRunner()
  const status = { ...waiting.status, state: 'running' } as const
  const running = { ...waiting, status, gatePosition: 'passed', ranMs: () => undefined } as const
  const { clock, standby } = requestedStandby()
  const granted = standby.message.request
  standby.rule.onMessage({ id: PAIR.id, turn: 0, activity: 'idle', granted }, clock.monotonicMs())
  standby.update([running])
  t.like(standby.state, { isPrimary: true, isPlanned: true })

  const failover = setUp()
  failover.hear(PAIR.delayMs)
  failover.standby.update([running])
  t.like(failover.standby.state, { isPrimary: true, isPlanned: false })
})

test("a standby declines the leader's request when its time is up, and does not retry", async (t) => {
  const { clock, standby, update } = requestedStandby()
  await clock.advance(RELIEF_TIMEOUT_MS)
  t.true(update())
  t.true(standby.report.hasDeclined)
  update()
  t.is(standby.message.request, undefined)
})

test('copies are routine until the partner has been silent for long, or a takeover begins', (t) => {
  const { standby, copies, hear, wait } = setUp()
  copies.a = { state: 'current', isCopying: true }
  t.true(hear().isRoutine)
  t.true(wait(5_000).isRoutine)
  t.like(wait(1_000), { verdict: 'stand-by', isRoutine: false })
  t.true(hear().isRoutine)
  copies.a = { state: 'current', isCopying: false }
  hear(PAIR.delayMs)
  t.like(standby.state, { verdict: 'run', isRoutine: false })
})
