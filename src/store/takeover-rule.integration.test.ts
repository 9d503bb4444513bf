/* Checks the takeover rule in random worlds of two machines (`testing/pair-world.ts`). */
import assert from 'node:assert/strict'
import test from 'ava'
import * as fc from 'fast-check'
import { TEST_SEED } from '../base/testing/seed.ts'
import { COPY_DURATION_MS } from './testing/pair-copy.ts'
import type { PairMachine } from './testing/pair-machine.ts'
import { COPY_INTERVAL_MS, PairWorld } from './testing/pair-world.ts'

const RUNS = { numRuns: 800, seed: TEST_SEED }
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
  cut: (machine) => (machine.isCutOff = true),
  reconnect: (machine) => (machine.isCutOff = false),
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
  pause: (machine) => (machine.isPaused = machine.activity === 'running' && !machine.awake),
  idle: (_, world) => (world.hasClient = !world.hasClient),
  request: (machine, { nowMs }) => (machine.request = { id: `${nowMs}`, acceptsStale: false }),
  cancel: (machine) => (machine.request = undefined),
  repair: (machine, world) => repair(machine, world),
  copy: (_, world) => world.runUntilCopy(),
} satisfies Record<string, Fault>

function anyEvents(faults: Partial<typeof FAULTS>, ...sides: (0 | 1)[]) {
  const names = Object.keys(faults) as (keyof typeof FAULTS)[]
  const event = fc.tuple(fc.constantFrom(...names), fc.constantFrom(...sides), anyPause)
  // Few faults would hit a copy by chance.
  const copy = fc.tuple(fc.constant('copy'), fc.constant(0), fc.nat(COPY_DURATION_MS))
  const either = fc.oneof({ arbitrary: event, weight: 4 }, copy)
  return fc.array(either, { maxLength: 20, size: 'max' })
}

function play(world: PairWorld, events: (readonly [keyof typeof FAULTS, 0 | 1, number])[]) {
  for (const [name, side, pauseMs] of events) {
    FAULTS[name](world.machines[side], world)
    world.run(pauseMs)
  }
}

function repair(machine: PairMachine, world: PairWorld) {
  Object.assign(machine, { isPlugged: true, isCutOff: false, isBroken: false, isPaused: false })
  machine.request = undefined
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

test('after any faults, one task runs, and its standby can take over in time', async (t) => {
  let mostTurns = 0
  await fc.assert(
    fc.property(anyOptions, anyEvents(FAULTS, 0, 1), (options, events) => {
      const world = settled(options)
      play(world, events)
      heal(world)
      const { primary, turn } = world
      const standby = world.other(primary)
      assert.deepEqual([primary.activity, standby.activity], ['running', 'idle'])
      assert(world.nowMs - (standby.volume?.writtenMs ?? 0) <= COPY_INTERVAL_MS + COPY_DURATION_MS)
      primary.cutPower()
      world.run(options.delayMs + options.startMs + 1_000)
      assert.deepEqual([standby.activity, world.turn], ['running', turn + 1])
      mostTurns = Math.max(mostTurns, turn)
    }),
    RUNS,
  )
  t.true(mostTurns >= 2)
})

test('healing does not restart the only task, if it has the latest turn and far more rows', async (t) => {
  let checked = 0
  await fc.assert(
    fc.property(anyOptions, anyEvents(LOCAL_FAULTS, 0, 1), (options, events) => {
      const world = settled(options)
      play(world, events)
      // Let any takeover that is already due finish.
      world.run(500_000)
      const { primary } = world
      const { starts, activity } = primary
      if (activity !== 'running' || world.other(primary).activity !== 'idle') return
      if (options.hasData && primary.ownRows <= 2 * world.other(primary).ownRows) return
      heal(world)
      assert.deepEqual([primary.activity, primary.starts], ['running', starts])
      checked += 1
    }),
    RUNS,
  )
  t.true(checked > 100)
})

test('nothing that happens only to the standby makes it start, unless it has neighbours', async (t) => {
  const { cut: _cut, ...faults } = LOCAL_FAULTS
  const property = fc.property(anyOptions, anyEvents(faults, 1), (options, events) => {
    const world = settled(options)
    play(world, events)
    heal(world)
    return world.machines[1].starts === 0
  })
  await t.notThrowsAsync(fc.assert(property, RUNS))
})

test('nothing that happens only to the standby costs a row or restarts the primary', async (t) => {
  const property = fc.property(anyOptions, anyEvents(LOCAL_FAULTS, 1), (options, events) => {
    const world = settled({ ...options, hasData: true })
    play(world, events)
    heal(world)
    return world.lostRows === 0 && world.machines[0].starts === 1
  })
  await t.notThrowsAsync(fc.assert(property, RUNS))
})

/** The two machines fail together, and the standby returns first. */
const SHARED_OUTAGES = {
  'a power cut': ['off', 'on', 280_000],
  'a switch that restarts': ['unplug', 'plug', 25_000],
  'an upgrade': ['stop', 'on', 280_000],
} as const

for (const [title, [fail, recover, lagMaxMs]] of Object.entries(SHARED_OUTAGES)) {
  test(`${title} loses no write`, async (t) => {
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
    await t.notThrowsAsync(fc.assert(property, { ...RUNS, numRuns: 200 }))
  })
}

const OPTIONS = { seed: 1, delayMs: 5_000, startMs: 4_000, hasData: true }

type Events = Parameters<typeof play>[1]

/** Faults after which the first machine has the data that the client has used. */
const TAKEOVERS_WITHOUT_CLIENTS: Record<string, Events> = {
  'two machines lose their power in turn': [
    ['off', 0, 0],
    ['idle', 0, 20_000],
    ['off', 1, 0],
    ['idle', 0, 0],
    ['on', 0, 90_000],
  ],
  "the primary's daemon is killed": [['crash', 0, 20_000]],
  "the standby's switch is cut off": [['cut', 1, 40_000]],
}

for (const [title, events] of Object.entries(TAKEOVERS_WITHOUT_CLIENTS)) {
  test(`no row is lost when ${title}`, (t) => {
    const world = settled(OPTIONS)
    play(world, events)
    heal(world)
    t.deepEqual([world.lostRows, world.running], [0, [world.machines[0]]])
  })

  test(`a pair with release 0.4.0 follows the later turn when ${title}`, (t) => {
    const world = settled({ ...OPTIONS, hasOldRelease: true })
    play(world, events)
    heal(world)
    t.deepEqual([world.turn, world.running], [1, [world.machines[1]]])
  })
}

for (const fault of ['unplug', 'cut'] as const) {
  for (const hasClient of [true, false]) {
    const users = hasClient ? 'with' : 'without'
    test(`a primary loses to the standby that ran in its place (${fault}, ${users} clients)`, (t) => {
      const world = settled(OPTIONS)
      world.hasClient = hasClient
      world.run(COPY_INTERVAL_MS)
      play(world, [[fault, 0, 90_000]])
      heal(world)
      t.deepEqual([world.turn, world.running], [1, [world.machines[1]]])
    })
  }
}

test('the rows in a copy count for neither node, even if it is not confirmed', (t) => {
  for (const fault of ['cut', 'off'] as const) {
    for (let afterMs = 1_000; afterMs <= COPY_DURATION_MS; afterMs += 500) {
      const world = settled(OPTIONS)
      play(world, [
        ['copy', 0, afterMs],
        [fault, 0, 20_000],
      ])
      heal(world)
      t.deepEqual([world.turn, world.running], [1, [world.machines[1]]], `${fault}, ${afterMs} ms`)
    }
  }
})

test('without clients, the branch that was in service for longer wins', (t) => {
  const world = settled(OPTIONS)
  play(world, [
    ['idle', 0, COPY_INTERVAL_MS],
    ['off', 0, 20_000],
    ['off', 1, 0],
    ['on', 0, 90_000],
  ])
  heal(world)
  t.deepEqual([world.turn, world.running], [2, [world.machines[0]]])
})

test('a primary that reboots gets its uncopied rows back from an unused standby', (t) => {
  const world = settled(OPTIONS)
  play(world, [
    ['off', 0, 0],
    ['idle', 0, 60_000],
    ['leader', 1, 0],
    ['on', 0, 0],
    ['leader', 0, SETTLE_MS],
  ])
  t.deepEqual([world.lostRows, world.turn, world.running], [0, 2, [world.machines[0]]])
})

test('a primary that hears of a takeover from the leader first is not restarted', (t) => {
  for (const fate of ['reconnect', 'off'] as const) {
    const world = settled(OPTIONS)
    play(world, [
      ['cut', 1, 40_000],
      ['leader', 1, 0],
      ['leader', 0, 2_000],
      [fate, 1, SETTLE_MS],
    ])
    t.like(world, { lostRows: 0, turn: 2, primary: { id: 'a', starts: 1, activity: 'running' } })
  }
})

test('a branch whose task does not start gives way after a while', (t) => {
  const world = settled(OPTIONS)
  play(world, [
    ['off', 0, 0],
    ['idle', 0, 60_000],
    ['break', 0, 0],
    ['on', 0, 900_000],
  ])
  t.like(world.machines, [
    { activity: 'idle', ownRows: 0 },
    { activity: 'running', starts: 1 },
  ])
})

test('while a fault lasts, a connected node with the newest data runs the task', async (t) => {
  let checked = 0
  await fc.assert(
    fc.property(anyOptions, anyEvents(LOCAL_FAULTS, 0, 1), (options, events) => {
      const world = settled(options)
      play(world, events)
      world.run(1_100_000)
      for (const machine of world.machines) {
        const rule = machine.awake
        if (rule === undefined || !machine.isReachable) continue
        if (!rule.isPrimary && machine.dataState(rule) !== 'current') continue
        assert(world.machines.some(({ isReachable, isServing }) => isReachable && isServing))
        checked += 1
      }
    }),
    { ...RUNS, numRuns: 300 },
  )
  t.true(checked > 100)
})

for (const fault of ['stop', 'crash', 'freeze'] as const) {
  test(`a container that outlives its daemon (${fault}) is not replaced until it hangs`, (t) => {
    const world = settled(OPTIONS)
    play(world, [
      [fault, 0, 3_000_000],
      ['pause', 0, 110_000],
    ])
    t.is(world.machines[1].starts, 0)
    world.run(30_000)
    t.is(world.turn, 1)
  })
}

test('the rows from a time without a daemon count, even after a power cut', (t) => {
  const world = settled(OPTIONS)
  play(world, [
    ['crash', 0, 600_000],
    ['off', 0, 120_000],
  ])
  heal(world)
  t.deepEqual([world.turn, world.running], [2, [world.machines[0]]])
})

test('a standby whose daemon dies before it has stored its turn keeps its rows', (t) => {
  const world = settled({ ...OPTIONS, delayMs: 3_000, startMs: 500, seed: 0 })
  play(world, [
    ['off', 0, 3_500],
    ['crash', 1, 90_000],
  ])
  t.like(world.machines[1], { activity: 'running', saved: { turn: 0 } })
  heal(world)
  t.deepEqual([world.turn, world.running], [1, [world.machines[1]]])
})

test('an idle time without a daemon does not count as use', (t) => {
  const world = settled(OPTIONS)
  play(world, [
    ['idle', 0, COPY_INTERVAL_MS],
    ['crash', 0, 600_000],
    ['cut', 0, 0],
    ['idle', 0, 60_000],
  ])
  heal(world)
  t.deepEqual([world.turn, world.lostRows], [1, 0])
})

test('a standby that was off for long waits for 15 minutes', (t) => {
  const world = settled(OPTIONS)
  play(world, [
    ['off', 1, 7_200_000],
    ['off', 0, 0],
    ['on', 1, 890_000],
  ])
  t.is(world.machines[1].starts, 0)
  world.run(30_000)
  t.is(world.turn, 1)
  heal(world)
  t.deepEqual([world.turn, world.running], [2, [world.machines[0]]])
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
