/**
 * Swarms of two releases: who can read what, who is given what, and when the format is raised. Real
 * Raft and stores on a simulated network.
 */
import test from 'ava'
import * as fc from 'fast-check'
import { defined } from '../../base/assert.ts'
import { FORMAT_NEWEST as NEW, formatOf, releaseOf } from '../../store/format.ts'
import { bytesOf, create } from '../../store/testing/replica.ts'
import { MixedSwarm, led, type Place } from '../testing/mixed-swarm.ts'

function formatsOf(swarm: MixedSwarm): readonly number[] {
  return swarm.places.map(({ machine }) => formatOf(machine.store))
}

test('a mixed swarm stays as it was, and raises its format when all can read it', async (t) => {
  const swarm = await MixedSwarm.start(3, 1, [1, NEW, 1, NEW])
  await swarm.write(create.service('a', 'a'))
  await swarm.clock.advance(10_000)
  const replicas = await Promise.all(swarm.places.map(({ machine }) => bytesOf(machine)))
  for (const bytes of replicas) t.deepEqual(bytes, replicas[0])
  for (const id of ['n1', 'n3']) {
    t.deepEqual(formatsOf(swarm), [1, 1, 1, 1])
    await swarm.down(id)
    await swarm.up(id, NEW)
  }
  await swarm.until(() => formatsOf(swarm).every((format) => format === NEW), 'the newest format')
  t.deepEqual(await swarm.end(), [])
})

test('a swarm of three releases uses the newest format that all of them read', async (t) => {
  const swarm = await MixedSwarm.start(3, 1, [NEW, 2, NEW, 1])
  await led(swarm, 'n1')
  await swarm.down('n4')
  await swarm.up('n4', NEW)
  await swarm.until(() => formatsOf(swarm).every((format) => format === 2), 'format 2')
  await swarm.clock.advance(10_000)
  t.deepEqual(formatsOf(swarm), [2, 2, 2, 2])
  await swarm.down('n2')
  await swarm.up('n2', NEW)
  await swarm.until(() => formatsOf(swarm).every((format) => format === NEW), 'the newest format')
  t.deepEqual(await swarm.end(), [])
})

test('an operator goes on without nodes, which are given nothing until they are upgraded', async (t) => {
  const swarm = await MixedSwarm.start(3, 1, [NEW, NEW, 1, 1])
  await swarm.down('n4')
  const format = await led(swarm, 'n1')
  await swarm.settled(format.raise(NEW))
  await swarm.up('n4', 1)
  for (let name = 0; name < 40; name += 1) {
    await swarm.write(create.service(`s${name}`, `s${name}`))
  }
  await swarm.clock.advance(10_000)
  t.deepEqual(formatsOf(swarm), [NEW, NEW, 1, 1])
  for (const id of ['n3', 'n4']) {
    t.is(swarm.place(id).machine.store.list('services').length, 0)
    t.is(swarm.place(id).raft?.leader, undefined)
    await swarm.down(id)
    await swarm.up(id, NEW)
  }
  const isWhole = ({ machine }: Place): boolean => machine.store.list('services').length === 40
  await swarm.until(() => swarm.places.every(isWhole), 'all services everywhere')
  t.deepEqual(await swarm.end(), [])
})

test('without a majority of managers that can follow, nobody raises the format', async (t) => {
  const swarm = await MixedSwarm.start(4, 0, [NEW, 1, NEW, 1])
  const format = await led(swarm, 'n1')
  await t.throwsAsync(swarm.settled(format.raise(NEW)), {
    code: 'FAILED_PRECONDITION',
    message:
      `swarm: 2 of 4 managers are up and run Skein ${releaseOf(NEW)} or later, and a majority must; ` +
      'upgrade or start more of them: host-n2, host-n4',
  })
  t.deepEqual(formatsOf(swarm), [1, 1, 1, 1])
  t.deepEqual(await swarm.end(), [])
})

test('managers that are down do not help to raise the format, and the others go on', async (t) => {
  const swarm = await MixedSwarm.start(5, 0, [NEW, NEW, NEW, 1, 1])
  const format = await led(swarm, 'n1')
  await swarm.down('n2')
  await swarm.down('n3')
  await t.throwsAsync(swarm.settled(format.raise(NEW)), {
    message: /^swarm: 1 of 5 managers are up/,
  })
  await swarm.write(create.service('s', 's'))
  await swarm.until(() => swarm.place('n4').machine.store.list('services').length === 1, 's')
  t.deepEqual(await swarm.end(), [])
})

/** What happens to a swarm that is upgraded while all sorts of things go wrong. */
type Event =
  | { readonly type: 'upgrade' | 'restart' | 'isolate'; readonly node: number }
  | { readonly type: 'write' | 'heal' | 'force' }

function events(nodes: number): fc.Arbitrary<Event[]> {
  const node = fc.nat(nodes - 1)
  const ofNode = fc.constantFrom('upgrade', 'restart', 'isolate')
  const ofAll = fc.constantFrom('write', 'write', 'heal', 'force')
  return fc.array(
    fc.oneof(
      fc.record({ type: ofNode, node }) as fc.Arbitrary<Event>,
      fc.record({ type: ofAll }) as fc.Arbitrary<Event>,
    ),
    { minLength: 5, maxLength: 25 },
  )
}

async function happen(swarm: MixedSwarm, event: Event, serial: number): Promise<void> {
  const { network, places, leader } = swarm
  switch (event.type) {
    case 'upgrade':
    case 'restart': {
      const { id, format } = defined(places[event.node], 'place')
      await swarm.down(id)
      await swarm.clock.advance(serial % 2 === 0 ? 50 : 3_000)
      await swarm.up(id, event.type === 'upgrade' ? NEW : format)
      return
    }
    case 'isolate': {
      const { id } = defined(places[event.node], 'place')
      network.cut(
        [id],
        places.flatMap((place) => (place.id === id ? [] : place.id)),
      )
      return
    }
    case 'heal':
      swarm.heal()
      return
    case 'force':
      // Whether it works does not matter here: only what it does.
      await swarm.settled(Promise.allSettled([leader?.switch?.raise(NEW)]))
      return
    case 'write':
      await swarm.maybeWrite(create.service(`s${serial}`, `s${serial}`))
      return
    default:
      event satisfies never
  }
}

test('old nodes meet nothing new, whatever happens during an upgrade, and all end alike', async (t) => {
  const formats = fc.array(fc.constantFrom(1, 2, NEW), { minLength: 4, maxLength: 4 })
  await fc.assert(
    fc.asyncProperty(formats, events(4), async (first, scenario) => {
      const swarm = await MixedSwarm.start(3, 1, first)
      for (const [serial, event] of scenario.entries()) {
        await happen(swarm, event, serial)
        await swarm.clock.advance(serial * 37)
      }
      swarm.heal()
      for (const { id, format } of swarm.places) {
        if (format === NEW) continue
        await swarm.down(id)
        await swarm.up(id, NEW)
      }
      await swarm.until(
        () => formatsOf(swarm).every((format) => format === NEW),
        'the newest format',
      )
      const isThere = ({ machine }: Place): boolean =>
        machine.store.get('services', 'last') !== undefined
      // A leader that was cut off until just now may not know yet that it is deposed.
      for (let tries = 0; tries < 3 && !swarm.places.some(isThere); tries += 1) {
        await swarm.write(create.service('last', 'last'))
      }
      await swarm.until(() => swarm.places.every(isThere), 'the last write everywhere')
      const [one, ...others] = await Promise.all(
        swarm.places.map(({ machine }) => bytesOf(machine)),
      )
      for (const other of others) t.deepEqual(other, one)
      t.deepEqual(await swarm.end(), [])
    }),
    { numRuns: 25 },
  )
})
