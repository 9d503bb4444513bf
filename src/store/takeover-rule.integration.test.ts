/* Checks the takeover rule in random worlds of two machines (`testing/pair-world.ts`). */
import assert from 'node:assert/strict'
import test from 'ava'
import * as fc from 'fast-check'
import type { PairMachine } from './testing/pair-machine.ts'
import { COPY_INTERVAL_MS, PairWorld } from './testing/pair-world.ts'

const RUNS = { numRuns: 800 }
const SETTLE_MS = 150_000

const anyOptions = fc.record({
  seed: fc.nat(),
  delayMs: fc.constantFrom(3_000, 5_000, 30_000),
  startMs: fc.constantFrom(500, 4_000, 20_000),
  hasData: fc.boolean(),
})
const anyPause = fc.constantFrom(
  0,
  500,
  1_000,
  2_000,
  3_500,
  6_000,
  20_000,
  35_000,
  90_000,
  400_000,
)

type Fault = (machine: PairMachine, world: PairWorld) => unknown

const LOCAL_FAULTS = {
  off: (machine) => machine.cutPower(),
  on: (machine, world) => machine.startDaemon(world.nowMs),
  unplug: (machine) => (machine.isPlugged = false),
  plug: (machine) => (machine.isPlugged = true),
  stop: (machine, world) => world.stopDaemon(machine),
  crash: (machine) => machine.stopDaemon(),
  freeze: (machine, world) => machine.rule && (machine.frozenSinceMs ??= world.nowMs),
  thaw: (machine, world) => machine.thaw(world.nowMs),
  leader: (machine, world) => world.meetLeader(machine),
} satisfies Record<string, Fault>

const FAULTS = {
  ...LOCAL_FAULTS,
  split: (_, world) => (world.isSplit = !world.isSplit),
  break: (machine) => (machine.isBroken = !machine.isBroken),
  request: (machine, { nowMs }) => (machine.request = { id: `${nowMs}`, acceptsStale: false }),
  cancel: (machine) => (machine.request = undefined),
  repair: (machine, world) => repair(machine, world),
} satisfies Record<string, Fault>

function anyEvents(faults: Partial<typeof FAULTS>, ...sides: (0 | 1)[]) {
  const names = Object.keys(faults) as (keyof typeof FAULTS)[]
  const event = fc.tuple(fc.constantFrom(...names), fc.constantFrom(...sides), anyPause)
  return fc.array(event, { maxLength: 16, size: 'max' })
}

function play(world: PairWorld, events: (readonly [keyof typeof FAULTS, 0 | 1, number])[]) {
  for (const [name, side, pauseMs] of events) {
    FAULTS[name](world.machines[side], world)
    world.run(pauseMs)
  }
}

function repair(machine: PairMachine, world: PairWorld) {
  Object.assign(machine, { isPlugged: true, isBroken: false, request: undefined })
  machine.thaw(world.nowMs)
  machine.startDaemon(world.nowMs)
}

function heal(world: PairWorld) {
  world.isSplit = false
  for (const machine of world.machines) repair(machine, world)
  world.run(SETTLE_MS)
}

function settled(options: ConstructorParameters<typeof PairWorld>[0]) {
  const world = new PairWorld(options)
  world.run(30_000)
  return world
}

test('after any faults, one task runs, and its standby can take over in time', (t) => {
  let mostTurns = 0
  fc.assert(
    fc.property(anyOptions, anyEvents(FAULTS, 0, 1), (options, events) => {
      const world = settled(options)
      play(world, events)
      heal(world)
      const { primary, turn } = world
      const standby = world.other(primary)
      assert.deepEqual([primary.activity, standby.activity], ['running', 'idle'])
      assert(world.nowMs - (standby.volume?.writtenMs ?? 0) <= COPY_INTERVAL_MS + 1_000)
      primary.cutPower()
      world.run(options.delayMs + options.startMs + 1_000)
      assert.deepEqual([standby.activity, world.turn], ['running', turn + 1])
      mostTurns = Math.max(mostTurns, turn)
    }),
    RUNS,
  )
  t.true(mostTurns >= 2)
})

test('healing does not restart the only task, if it has the latest turn', (t) => {
  let checked = 0
  fc.assert(
    fc.property(anyOptions, anyEvents(LOCAL_FAULTS, 0, 1), (options, events) => {
      const world = settled(options)
      play(world, events)
      // Let any takeover that is already due finish.
      world.run(500_000)
      const { primary } = world
      const { starts, activity } = primary
      if (activity !== 'running' || world.other(primary).activity !== 'idle') return
      heal(world)
      assert.deepEqual([primary.activity, primary.starts], ['running', starts])
      checked += 1
    }),
    RUNS,
  )
  t.true(checked > 100)
})

test('nothing that happens only to the standby makes it start', (t) => {
  const property = fc.property(anyOptions, anyEvents(LOCAL_FAULTS, 1), (options, events) => {
    const world = settled(options)
    play(world, events)
    heal(world)
    return world.machines[1].starts === 0
  })
  t.notThrows(() => fc.assert(property, RUNS))
})

/** The two machines fail together, and the standby returns first. */
const SHARED_OUTAGES = {
  'a power cut': ['off', 'on', 280_000],
  'a switch that restarts': ['unplug', 'plug', 25_000],
  'an upgrade': ['stop', 'on', 280_000],
} as const

for (const [title, [fail, recover, lagMaxMs]] of Object.entries(SHARED_OUTAGES)) {
  test(`${title} loses no write`, (t) => {
    const times = fc.tuple(fc.integer({ min: 5_000, max: 400_000 }), fc.nat(lagMaxMs))
    const property = fc.property(anyOptions, times, (options, [outageMs, lagMs]) => {
      const world = settled({ ...options, hasData: true })
      play(world, [
        [fail, 0, 0],
        [fail, 1, outageMs],
        [recover, 1, lagMs],
        [recover, 0, 400_000],
      ])
      return world.turn === 0 && world.running.length === 1
    })
    t.notThrows(() => fc.assert(property, { numRuns: 200 }))
  })
}

const OPTIONS = { seed: 1, delayMs: 5_000, startMs: 4_000, hasData: true }

test('a stopped daemon delays a takeover, but does not prevent it', (t) => {
  const world = settled(OPTIONS)
  play(world, [['stop', 0, 100_000]])
  t.is(world.turn, 0)
  world.run(40_000)
  t.is(world.turn, 1)
})

test('a broken standby does not displace a primary that returns', (t) => {
  const world = settled(OPTIONS)
  play(world, [
    ['break', 1, 0],
    ['off', 0, 60_000],
    ['on', 0, 60_000],
  ])
  t.like(world.machines, [{ activity: 'running' }, { activity: 'idle', starts: 1 }])
})

test('a requested takeover starts with the last write, and never runs two tasks', (t) => {
  const world = settled(OPTIONS)
  const [a, b] = world.machines
  FAULTS.request(b, world)
  for (let steps = 0; steps < 20 && b.activity === 'idle'; steps += 1) world.run(500)
  t.deepEqual([a.activity, b.activity, b.volume], ['idle', 'starting', a.volume])
  world.run(30_000)
  t.deepEqual([world.running, a.starts], [[b], 1])
})

test('a short silence does not make a requested takeover skip the final copy', (t) => {
  const world = settled({ ...OPTIONS, delayMs: 30_000 })
  play(world, [
    ['freeze', 0, 0],
    ['request', 1, 20_000],
  ])
  t.is(world.machines[1].starts, 0)
  play(world, [['thaw', 0, 60_000]])
  t.is(world.turn, 1)
})
