/*
 * Property tests: under any sequence of user actions and failures, services converge and all
 * invariants hold.
 */
import test from 'ava'
import * as fc from 'fast-check'
import { FIRST_FORMAT, LATEST_FORMAT } from '../../store/format.ts'
import { anyCapacityEvent } from '../testing/capacity-events.ts'
import { anyPartitionEvent } from '../testing/partition-events.ts'
import { converge } from '../testing/random-world.ts'
import { anyRebalanceEvent } from '../testing/rebalance-events.ts'
import { anyCreation, anyEvent, type Event } from '../testing/world-events.ts'

for (const [format, numRuns] of [
  [LATEST_FORMAT, 30],
  [FIRST_FORMAT, 15],
] as const) {
  test(`services converge and invariants hold under any events in format ${format}`, async (t) => {
    await fc.assert(
      fc.asyncProperty(
        fc.array(anyEvent, { minLength: 3, maxLength: 18 }),
        fc.integer({ min: 1, max: 1_000_000 }),
        fc.constantFrom(0, 7, 35),
        (events, seed, latencyMs) => converge(events.map(withoutData), seed, latencyMs, format),
      ),
      { numRuns },
    )
    t.pass()
  })
}

function withoutData(event: Event): Event {
  if (event.type !== 'create') return event
  const { data: _data, ...rest } = event
  return rest
}

test('a slot moves away from its data only when it must, and the move is reported', async (t) => {
  await fc.assert(
    fc.asyncProperty(
      anyCreation,
      fc.array(anyEvent, { minLength: 3, maxLength: 18 }),
      fc.integer({ min: 1, max: 1_000_000 }),
      fc.constantFrom(0, 7, 35),
      (creation, events, seed, latencyMs) => {
        const start: Event[] = [
          { data: 'movable', ...creation },
          { type: 'wait', durationMs: 300 },
        ]
        return converge([...start, ...events], seed, latencyMs)
      },
    ),
    { numRuns: 35 },
  )
  t.pass()
})

test('no task starts on stale data after a drain, and no copy destroys a write', async (t) => {
  const anyDrain = fc.record({
    type: fc.constant('node' as const),
    target: fc.nat(2),
    do: fc.constantFrom('drain' as const, 'drain' as const, 'active' as const),
  })
  const pause = fc.record({
    type: fc.constant('wait' as const),
    durationMs: fc.constantFrom(10, 40, 70, 200),
  })
  const anyData = fc.constantFrom(
    'moved' as const,
    'moved' as const,
    'copied' as const,
    'moved and copied' as const,
  )
  const anyService = fc.tuple(anyCreation, anyData).map(([creation, data]) => {
    return { ...creation, replicas: 1 + (creation.replicas % 3), isGlobal: false, data }
  })
  await fc.assert(
    fc.asyncProperty(
      fc.array(anyService, { minLength: 1, maxLength: 2 }),
      fc.array(fc.oneof(anyEvent, anyEvent, anyDrain, pause), {
        minLength: 8,
        maxLength: 24,
        size: 'max',
      }),
      fc.tuple(fc.integer({ min: 1, max: 1_000_000 }), fc.constantFrom(0, 7, 35)),
      (services, events, [seed, latencyMs]) => {
        const start: Event[] = [
          { type: 'wait', durationMs: 200 },
          { type: 'node', target: 0, do: 'drain' },
        ]
        return converge([...services, ...start, ...events], seed, latencyMs)
      },
    ),
    { numRuns: 6 },
  )
  t.pass()
})

test('a single slot never runs twice, and ends up running', async (t) => {
  await fc.assert(
    fc.asyncProperty(
      anyCreation,
      fc.constantFrom('single:5s', 'single:15s', 'single:25s'),
      fc.array(fc.oneof(anyEvent, anyPartitionEvent), { minLength: 6, maxLength: 18, size: 'max' }),
      fc.tuple(fc.integer({ min: 1, max: 1_000_000 }), fc.constantFrom(0, 7, 35)),
      (creation, contract, events, [seed, latencyMs]) => {
        const start: Event[] = [
          { ...creation, replicas: 3, isGlobal: false },
          { type: 'partition', target: 0, do: contract },
          { type: 'wait', durationMs: 2_000 },
        ]
        return converge([...start, ...events].map(withoutData), seed, latencyMs)
      },
    ),
    { numRuns: 20 },
  )
  t.pass()
})

test('services that compete for capacity converge, however small the passes are', async (t) => {
  await fc.assert(
    fc.asyncProperty(
      fc.tuple(anyCreation, anyCreation, fc.option(fc.nat(2))),
      fc.array(fc.oneof(anyEvent, anyCapacityEvent), { minLength: 6, maxLength: 20, size: 'max' }),
      fc.tuple(fc.integer({ min: 1, max: 1_000_000 }), fc.constantFrom(0, 7, 35)),
      ([first, second, passSize], events, [seed, latencyMs]) => {
        const start: Event[] =
          passSize === null ? [] : [{ type: 'capacity', do: 'smallPasses', target: passSize }]
        const relax: Event = { type: 'capacity', do: 'relax', target: 0 }
        const world = [...start, first, second, ...events, relax]
        // The volume oracle does not know that a lack of memory can force a slot to move.
        const isCrowded = events.some((event) => event.type === 'capacity' && event.do === 'memory')
        return converge(isCrowded ? world.map(withoutData) : world, seed, latencyMs)
      },
    ),
    { numRuns: 15 },
  )
  t.pass()
})

test('rebalancing ends with an even service, within its parallelism and without moving data', async (t) => {
  const disturbance = anyEvent.filter(({ type }) => type !== 'remove')
  const pause: fc.Arbitrary<Event> = fc
    .constantFrom(10, 40, 150)
    .map((durationMs) => ({ type: 'wait', durationMs }))
  await fc.assert(
    fc.asyncProperty(
      fc.record({
        replicas: fc.integer({ min: 5, max: 9 }),
        order: fc.constantFrom('start-first' as const, 'stop-first' as const),
        hasData: fc.constantFrom(false, false, false, true),
      }),
      fc.constantFrom('request' as const, 'on' as const),
      fc.array(fc.oneof(disturbance, disturbance, anyRebalanceEvent, pause), {
        minLength: 8,
        maxLength: 18,
      }),
      fc.tuple(fc.integer({ min: 1, max: 1_000_000 }), fc.constantFrom(0, 7, 35)),
      ({ hasData, ...creation }, trigger, events, [seed, latencyMs]) => {
        const setOthers = (availability: 'drain' | 'active'): Event[] =>
          [1, 2].map((target) => ({ type: 'node', target, do: availability }))
        const start: Event[] = [
          ...setOthers('drain'),
          {
            type: 'create',
            port: 0,
            maxPerNode: 0,
            ...creation,
            ...(hasData && { data: 'movable' }),
          },
          { type: 'wait', durationMs: 500 },
          ...setOthers('active'),
          { type: 'rebalance', target: 0, do: trigger },
          { type: 'rebalance', target: 0, do: 'stabilize' },
        ]
        return converge([...start, ...events], seed, latencyMs)
      },
    ),
    { numRuns: 8 },
  )
  t.pass()
})
