/** Whether tunnels get through, found out with a clock that moves when told. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import type { PlanePeer } from '../plane/desired-plane.ts'
import type { LinkState } from '../servers/desired-servers.ts'
import type { EchoAnswer } from './echo-socket.ts'
import { OverlayWays } from './overlay-paths.ts'
import { CUT_MS, CUT_MS_MAX, OPEN_MS, TRIES, TRY_MS } from './tunnel-trial.ts'

const MTU = 1_450
const FAR: PlanePeer = {
  nodeId: 'far',
  subnet: '10.32.2.0/24',
  tunnelAddress: '10.32.2.0',
  nextHop: '10.32.2.0',
  underlayAddress: '192.0.2.2',
  addresses: ['192.0.2.2'],
  macAddress: '02:00:00:00:00:02',
  mark: 2,
}

/** A node, its link to another, and a wire that lets packets of some sizes through. */
class Scene {
  readonly clock = new ManualClock()
  readonly asked: number[] = []
  readonly ways: OverlayWays
  passes = (bytes: number): boolean => bytes > 0
  delayMs = 1
  link: LinkState = 'direct'
  changes = 0
  meteredMs = 0
  #told: () => void = () => {}

  constructor() {
    const { clock } = this
    const openEcho = (_address: string, onAnswer: (answer: EchoAnswer) => void) =>
      Promise.resolve({
        ask: (from: string, bytes: number) => {
          this.asked.push(bytes)
          if (this.passes(bytes)) clock.after(this.delayMs, () => onAnswer({ from, bytes }))
        },
        close: () => {},
      })
    const links = {
      linkTo: () => this.link,
      relayTo: () => undefined,
      answersEcho: () => true,
      meteredMs: () => this.meteredMs,
      onChange: (listener: () => void) => {
        this.#told = listener
        return () => {}
      },
    }
    this.ways = new OverlayWays({ clock, log: silentLogger, links, openEcho })
    this.ways.onChange(() => (this.changes += 1))
    // The ways themselves follow the links, too.
    links.onChange(() => this.ways.follow(this.plane(), MTU))
  }

  plane(underlayAddress = '192.0.2.2') {
    const vxlan = { id: 1, port: 4789, macAddress: '', underlayAddress: '192.0.2.1' }
    return { tunnelAddress: '10.32.1.0', vxlan, peers: [{ ...FAR, underlayAddress }] }
  }

  become(link: LinkState): void {
    this.link = link
    this.#told()
  }

  get passing(): string {
    return this.ways.passingTo('far')
  }
}

test('when it is closed nothing is tried any more, whatever the plane says', async (t) => {
  const scene = new Scene()
  scene.ways.close()
  scene.ways.follow(scene.plane(), MTU)
  await scene.clock.advance(60_000)
  t.deepEqual(scene.asked, [])
})

test('a tunnel that works is asked once, and then by one small packet in 20 seconds', async (t) => {
  const scene = new Scene()
  scene.ways.follow(scene.plane(), MTU)
  t.is(scene.passing, 'all', 'it is trusted at first')
  await scene.clock.advance(TRY_MS)
  t.deepEqual(scene.asked, [MTU])
  await scene.clock.advance(10 * (OPEN_MS + scene.delayMs))
  t.is(scene.asked.length, 11)
  t.true(at(scene.asked, 1) < 100)
  t.deepEqual([scene.changes, scene.ways.carries], [0, false])
  scene.ways.close()
  t.is(scene.clock.pending, 0)
})

test('one that is cut is found out and comes back, also on a slow link', async (t) => {
  const scene = new Scene()
  scene.delayMs = 3 * TRY_MS
  scene.passes = () => false
  scene.ways.follow(scene.plane(), MTU)
  await scene.clock.advance((TRIES - 1) * TRY_MS)
  t.is(scene.passing, 'all', 'the other node may still be making its end')
  await scene.clock.advance(2 * TRY_MS)
  t.deepEqual([scene.passing, scene.changes, scene.ways.carries], ['none', 1, true])
  scene.passes = () => true
  await scene.clock.advance(CUT_MS + 10 * TRY_MS)
  t.deepEqual([scene.passing, scene.changes, scene.ways.carries], ['all', 2, true])
  scene.passes = () => false
  await scene.clock.advance(OPEN_MS + (TRIES + 1) * TRY_MS)
  t.is(scene.passing, 'none')
  scene.passes = () => true
  scene.ways.follow(scene.plane('192.0.2.3'), MTU)
  await scene.clock.advance(4 * TRY_MS)
  t.is(scene.passing, 'all', 'a new address is tried at once')
})

test('one that swallows large packets counts as cut, and is seldom asked', async (t) => {
  const scene = new Scene()
  scene.passes = (bytes) => bytes < MTU
  scene.ways.follow(scene.plane(), MTU)
  await scene.clock.advance((TRIES + 1) * TRY_MS)
  t.is(scene.passing, 'small', 'what passes is known at once')
  await scene.clock.advance(10 * CUT_MS_MAX)
  const { length } = scene.asked
  await scene.clock.advance(2 * CUT_MS_MAX)
  const small = 4
  t.true(scene.asked.length - length <= 2 * (TRIES + small))
})

test('without a link nothing is asked, and all stays as it is', async (t) => {
  const scene = new Scene()
  scene.ways.follow(scene.plane(), MTU)
  await scene.clock.advance(TRY_MS)
  scene.passes = () => false
  scene.become('none')
  const { length } = scene.asked
  await scene.clock.advance(10 * OPEN_MS)
  t.deepEqual([scene.passing, scene.asked.length], ['all', length])
  scene.become('direct')
  await scene.clock.advance(TRY_MS)
  t.is(scene.passing, 'all')
  scene.ways.carryFrom('far')
  t.is(scene.passing, 'none', 'what the other node says counts while nothing answers')
  scene.passes = () => true
  await scene.clock.advance(4 * TRY_MS)
  t.is(scene.passing, 'all')
  scene.ways.carryFrom('far')
  t.is(scene.passing, 'all')
  scene.passes = () => false
  await scene.clock.advance(OPEN_MS + (TRIES + 1) * TRY_MS)
  t.is(scene.passing, 'none')
})
