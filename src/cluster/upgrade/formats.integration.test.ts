/**
 * Tests swarms of mixed releases: which entries each node receives, and when the format is raised.
 * They use real Raft and stores on a simulated network.
 */
import test from 'ava'
import * as fc from 'fast-check'
import { defined } from '../../base/assert.ts'
import { LATEST_FORMAT as NEW, formatOf, releaseOf } from '../../store/format.ts'
import { snapshotBytes, create } from '../../store/testing/replica.ts'
import { MixedSwarm, makeLeader, type MixedNode } from '../testing/mixed-swarm.ts'

function formatsOf(swarm: MixedSwarm): readonly number[] {
  return swarm.nodes.map(({ machine }) => formatOf(machine.store))
}

test('a mixed swarm keeps its format until every node can read a newer one', async (t) => {
  const swarm = await MixedSwarm.start(3, 1, [1, NEW, 1, NEW])
  await swarm.write(create.service('a', 'a'))
  await swarm.clock.advance(10_000)
  const replicas = await Promise.all(swarm.nodes.map(({ machine }) => snapshotBytes(machine)))
  for (const bytes of replicas) t.deepEqual(bytes, replicas[0])
  for (const id of ['n1', 'n3']) {
    t.deepEqual(formatsOf(swarm), [1, 1, 1, 1])
    await swarm.stopNode(id)
    await swarm.startNode(id, NEW)
  }
  await swarm.until(() => formatsOf(swarm).every((format) => format === NEW), 'the newest format')
  t.deepEqual(await swarm.stopAll(), [])
})

test('a swarm of three releases uses the newest format that all of them read', async (t) => {
  const swarm = await MixedSwarm.start(3, 1, [NEW, 2, NEW, 1])
  await makeLeader(swarm, 'n1')
  await swarm.stopNode('n4')
  await swarm.startNode('n4', NEW)
  await swarm.until(() => formatsOf(swarm).every((format) => format === 2), 'format 2')
  await swarm.clock.advance(10_000)
  t.deepEqual(formatsOf(swarm), [2, 2, 2, 2])
  await swarm.stopNode('n2')
  await swarm.startNode('n2', NEW)
  await swarm.until(() => formatsOf(swarm).every((format) => format === NEW), 'the newest format')
  t.deepEqual(await swarm.stopAll(), [])
})

test('a forced upgrade leaves old nodes behind, and they receive nothing until upgraded', async (t) => {
  const swarm = await MixedSwarm.start(3, 1, [NEW, NEW, 1, 1])
  await swarm.stopNode('n4')
  const format = await makeLeader(swarm, 'n1')
  await swarm.settled(format.raise(NEW))
  await swarm.startNode('n4', 1)
  for (let name = 0; name < 40; name += 1) {
    await swarm.write(create.service(`s${name}`, `s${name}`))
  }
  await swarm.clock.advance(10_000)
  t.deepEqual(formatsOf(swarm), [NEW, NEW, 1, 1])
  for (const id of ['n3', 'n4']) {
    t.is(swarm.node(id).machine.store.list('services').length, 0)
    t.is(swarm.node(id).raft?.leader, undefined)
    await swarm.stopNode(id)
    await swarm.startNode(id, NEW)
  }
  const hasAllServices = ({ machine }: MixedNode): boolean =>
    machine.store.list('services').length === 40
  await swarm.until(() => swarm.nodes.every(hasAllServices), 'all services to reach every node')
  t.deepEqual(await swarm.stopAll(), [])
})

test('the format is not raised unless a majority of managers can read it', async (t) => {
  const swarm = await MixedSwarm.start(4, 0, [NEW, 1, NEW, 1])
  const format = await makeLeader(swarm, 'n1')
  await t.throwsAsync(swarm.settled(format.raise(NEW)), {
    code: 'FAILED_PRECONDITION',
    message:
      `swarm: 2 of 4 managers are up and run Skein ${releaseOf(NEW)} or later, but a majority ` +
      'is required; upgrade or start more of them: host-n2, host-n4',
  })
  t.deepEqual(formatsOf(swarm), [1, 1, 1, 1])
  t.deepEqual(await swarm.stopAll(), [])
})

test('offline managers do not count towards the majority needed to raise the format', async (t) => {
  const swarm = await MixedSwarm.start(5, 0, [NEW, NEW, NEW, 1, 1])
  const format = await makeLeader(swarm, 'n1')
  await swarm.stopNode('n2')
  await swarm.stopNode('n3')
  await t.throwsAsync(swarm.settled(format.raise(NEW)), {
    message: /^swarm: 1 of 5 managers are up/,
  })
  await swarm.write(create.service('s', 's'))
  await swarm.until(() => swarm.node('n4').machine.store.list('services').length === 1, 's')
  t.deepEqual(await swarm.stopAll(), [])
})

/** An event in a randomised upgrade with failures. */
type Event =
  | { readonly type: 'upgrade' | 'restart' | 'isolate'; readonly node: number }
  | { readonly type: 'write' | 'heal' | 'force' }

function events(nodes: number): fc.Arbitrary<Event[]> {
  const node = fc.nat(nodes - 1)
  const nodeEvent = fc.constantFrom('upgrade', 'restart', 'isolate')
  const swarmEvent = fc.constantFrom('write', 'write', 'heal', 'force')
  return fc.array(
    fc.oneof(
      fc.record({ type: nodeEvent, node }) as fc.Arbitrary<Event>,
      fc.record({ type: swarmEvent }) as fc.Arbitrary<Event>,
    ),
    { minLength: 5, maxLength: 25 },
  )
}

async function applyEvent(swarm: MixedSwarm, event: Event, serial: number): Promise<void> {
  const { network, nodes, leader } = swarm
  switch (event.type) {
    case 'upgrade':
    case 'restart': {
      const { id, format } = defined(nodes[event.node], 'node')
      await swarm.stopNode(id)
      await swarm.clock.advance(serial % 2 === 0 ? 50 : 3_000)
      await swarm.startNode(id, event.type === 'upgrade' ? NEW : format)
      return
    }
    case 'isolate': {
      const { id } = defined(nodes[event.node], 'node')
      network.cut(
        [id],
        nodes.flatMap((member) => (member.id === id ? [] : member.id)),
      )
      return
    }
    case 'heal':
      swarm.heal()
      return
    case 'force':
      // It does not matter here whether the attempt succeeds, only what it does to the replicas.
      await swarm.settled(Promise.allSettled([leader?.switch?.body?.raise(NEW)]))
      return
    case 'write':
      await swarm.maybeWrite(create.service(`s${serial}`, `s${serial}`))
      return
    default:
      event satisfies never
  }
}

test('during any upgrade, old nodes never receive a newer format and all replicas converge', async (t) => {
  const formats = fc.array(fc.constantFrom(1, 2, NEW), { minLength: 4, maxLength: 4 })
  await fc.assert(
    fc.property(formats, events(4), async (initialFormats, scenario) => {
      const swarm = await MixedSwarm.start(3, 1, initialFormats)
      for (const [serial, event] of scenario.entries()) {
        await applyEvent(swarm, event, serial)
        await swarm.clock.advance(serial * 37)
      }
      swarm.heal()
      for (const { id, format } of swarm.nodes) {
        if (format === NEW) continue
        await swarm.stopNode(id)
        await swarm.startNode(id, NEW)
      }
      await swarm.until(
        () => formatsOf(swarm).every((format) => format === NEW),
        'the newest format',
      )
      const hasLastWrite = ({ machine }: MixedNode): boolean =>
        machine.store.get('services', 'last') !== undefined
      // A leader that was partitioned until just now may not know yet that it was deposed.
      for (let tries = 0; tries < 3 && !swarm.nodes.some(hasLastWrite); tries += 1) {
        await swarm.write(create.service('last', 'last'))
      }
      await swarm.until(() => swarm.nodes.every(hasLastWrite), 'the last write to reach every node')
      const [reference, ...others] = await Promise.all(
        swarm.nodes.map(({ machine }) => snapshotBytes(machine)),
      )
      for (const other of others) t.deepEqual(other, reference)
      t.deepEqual(await swarm.stopAll(), [])
    }),
    { numRuns: 25 },
  )
})
