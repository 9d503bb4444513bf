/* Checks the invariants of sites (`testing/site-oracle.ts`) in random worlds. */
import test from 'ava'
import * as fc from 'fast-check'
import { assert, at } from '../../base/assert.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { replicasPerSite } from '../../store/specs/site-replicas.ts'
import type { Service } from '../../store/tables/services.ts'
import { isJob } from '../orchestrator/service-mode.ts'
import { shouldRun } from '../task-state.ts'
import { Shops, perSite } from '../testing/shop-fixture.ts'
import { withImage, withMounts } from '../testing/specs.ts'
import { HOURLY, MOVE, PIN, database } from '../testing/volume-fixture.ts'
import { applyEvent } from '../testing/world-events.ts'
import { acceptMoves } from '../volumes/volume-choices.ts'

const NODES = ['a1', 'a2', 'b1', 'b2', 'c1']
const LABELS = [{}, PIN, MOVE, HOURLY, { ...MOVE, ...HOURLY }, { 'skein.standby': '5s' }]
const WORLDS = Number(process.env['SHOP_WORLDS'] ?? 8)

interface Choice {
  readonly shops: Shops
  readonly nodeId: string
  readonly service: Service
  readonly number: number
}

const EVENTS = {
  cut: ({ shops, nodeId }) => void shops.swarm.unreachable.add(nodeId),
  heal: ({ shops }) => heal(shops),
  drain: ({ shops, nodeId }) => shops.swarm.setAvailability(nodeId, 'drain'),
  pause: ({ shops, nodeId }) => shops.swarm.setAvailability(nodeId, 'pause'),
  relabel: ({ shops, nodeId, number }) => shops.label(nodeId, at(['a', 'b', 'd', ''], number % 4)),
  join: ({ shops, number }) => shops.addNode(`${'ace'[number % 3]}x${shops.swarm.store.index}`),
  leave({ shops: { swarm }, nodeId }) {
    if (swarm.store.get('nodes', nodeId))
      swarm.write([{ type: 'remove', table: 'nodes', id: nodeId }])
  },
  scale({ shops, service, number }) {
    const count = number % (service.spec.Name === 'web' ? 4 : 2)
    shops.swarm.updateService(service.id, (spec) => perSite(spec, count))
  },
  update: ({ shops: { swarm }, service }) =>
    swarm.updateService(service.id, (spec) => withImage(spec, `web:${swarm.store.index}`)),
  rollback({ shops, service }) {
    if (service.previousSpec) shops.swarm.updateService(service.id, (spec) => spec, true)
  },
  recreate({ shops: { swarm }, service }) {
    swarm.write([{ type: 'remove', table: 'services', id: service.id }])
    swarm.createService(service.spec)
  },
  accept({ shops: { swarm }, service }) {
    const actions = acceptMoves(swarm.store, service.id)
    if (actions.length > 0) swarm.write(actions)
  },
  leader: ({ shops }) => applyEvent(shops.swarm, { type: 'leader' }),
  reject: ({ shops }) => applyEvent(shops.swarm, { type: 'rejectPlan' }),
  pass: ({ shops }) => shops.swarm.settle(200),
  wait: ({ shops }) => shops.swarm.settle(12_000, 500),
} satisfies Record<string, (choice: Choice) => unknown>

const anyEvent = fc.tuple(
  fc.constantFrom(...(Object.keys(EVENTS) as (keyof typeof EVENTS)[]), 'relabel', 'wait'),
  fc.constantFrom(...NODES),
  fc.nat(3),
  fc.nat(11),
)

function heal({ swarm }: Shops): void {
  swarm.unreachable.clear()
  for (const { id } of swarm.store.list('nodes')) swarm.setAvailability(id, 'active')
}

/** A replica with data may still be waiting for it, but only at its own site. */
function assertConverged(shops: Shops): void {
  const { store } = shops.swarm
  const sites = new Set(store.list('nodes').flatMap((node) => siteOf(node) || []))
  for (const { id, spec } of store.list('services')) {
    const count = replicasPerSite(store, spec) ?? 0
    const tasks = spec.Name === 'web' ? shops.running(id) : shops.swarm.tasks(id).filter(shouldRun)
    const actual = [...new Map(tasks.map(({ slot, site }) => [slot, site])).values()]
    const expected = [...sites].flatMap((site) => Array.from({ length: count }, () => site))
    const [found, wanted] = [actual, expected].map((list) => list.map(String).toSorted().join())
    assert(isJob(spec) || found === wanted, `${spec.Name} runs at ${found} instead of ${wanted}`)
    for (const { nodeId, site } of shops.running(id))
      assert(siteOf(store.get('nodes', nodeId)) === site, `${spec.Name} is still on ${nodeId}`)
  }
}

test('no slot and no data ever serves another site, and each site gets its replicas', async (t) => {
  const worlds = fc.asyncProperty(
    fc.array(anyEvent, { minLength: 6, maxLength: 20, size: 'max' }),
    fc.constantFrom(...LABELS),
    fc.tuple(fc.integer({ min: 1, max: 1_000_000 }), fc.constantFrom(0, 7, 35)),
    async (events, labels, [seed, latencyMs]) => {
      const shops = await Shops.start(NODES, seed)
      const { swarm } = shops
      swarm.latencyMs = latencyMs
      const dump = { ...database({}, { name: 'dump' }), Mode: { ReplicatedJob: {} } }
      const after = seed % 2 === 0 ? { 'skein.schedule.after': 'cache' } : {}
      swarm.createService(perSite(withMounts(database({}, { name: 'cache' })), 1))
      swarm.createService(perSite(withMounts(database(after, { name: 'web' })), 2))
      swarm.createService(perSite(database(labels), 1))
      await shops.create(perSite(dump, 1))
      for (const [type, nodeId, position, number] of events) {
        const name = at(['web', 'db', 'dump', 'cache'], position)
        const service = at(swarm.store.find('services', 'name', name), 0)
        await EVENTS[type]({ shops, nodeId, service, number })
        await swarm.settle(20)
      }
      heal(shops)
      await swarm.settle(40_000, 250)
      assertConverged(shops)
      await swarm.depose()
      await shops.disks.stop()
    },
  )
  // The second label is committed while the plan for the first is in flight.
  const overtakenPlan: typeof worlds extends fc.IAsyncProperty<infer World> ? World : never = [
    [
      ['relabel', 'b1', 0, 6],
      ['cut', 'a1', 0, 0],
      ['relabel', 'b1', 0, 0],
    ],
    {},
    [1, 35],
  ]
  const options = { numRuns: WORLDS + 1, unbiased: true, examples: [overtakenPlan] }
  await t.notThrowsAsync(fc.assert(worlds, options))
})
