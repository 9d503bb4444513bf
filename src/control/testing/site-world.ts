/** Runs a sequence of events on a site with a standby, and checks the invariants of pairs. */
import { deepStrictEqual, equal, ok } from 'node:assert/strict'
import * as fc from 'fast-check'
import { at } from '../../base/assert.ts'
import { setMember } from '../../base/set-member.ts'
import { withReplicas } from '../../store/specs/replicas.ts'
import { partnerOf } from '../../store/specs/standby.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { removeService } from '../commands/commands.ts'
import { isDirty } from '../orchestrator/outdated-tasks.ts'
import { replicasOf } from '../orchestrator/service-mode.ts'
import { isUnassigned, shouldRun, withoutStandbys } from '../task-state.ts'
import { missingTrouble } from '../volumes/data-conflicts.ts'
import { acceptMoves, chooseVolumes } from '../volumes/volume-choices.ts'
import { FakeSite, STANDBY } from './fake-site.ts'
import { withImage, withTemplate } from './specs.ts'
import { MOVE, database } from './volume-fixture.ts'

type Effect = (site: FakeSite, nodeId: string) => unknown

export const FAULTS = {
  'power off': (site, id) => site.powerOff(id),
  'power on': (site, id) => site.powerOn(id),
  'swap power'(site) {
    const [task] = site.started
    for (const { id } of site.nodes) site.powerOn(id)
    return site.wait(5_000).then(() => task && site.powerOff(task.nodeId))
  },
  'cut uplink'({ nodes, offline }) {
    for (const { id } of nodes) offline.add(id)
  },
  offline: ({ offline }, id) => setMember(offline, id, !offline.has(id)),
  cable: ({ unplugged }, id) => setMember(unplugged, id, !unplugged.has(id)),
  split: ({ split }, id) => setMember(split, id, !split.has(id)),
  crash: (site, id) => site.node(id).endTasks('failed'),
  election: ({ swarm }) => swarm.restartLeader(),
  'lost response': ({ swarm }) => (swarm.lostResponses = 1),
} satisfies Record<string, Effect>

/** The events after which a task may have to be replaced. */
export const CHANGES = {
  update: (site) => site.update((spec) => withImage(spec, `db:${site.swarm.store.index}`)),
  drain: ({ swarm }, id) => swarm.setAvailability(id, 'drain'),
  activate: ({ swarm }, id) => swarm.setAvailability(id, 'active'),
  delay: (site) => site.update((spec) => ({ ...spec, Labels: { 'skein.standby': 'on' } })),
  unlabel: (site) => site.update((spec) => ({ ...spec, Labels: MOVE })),
  scale: (site) => site.update((spec) => withReplicas(spec, 1 - replicasOf(spec))),
  exclude: (site, id) => site.label(id, { excluded: 'yes' }),
  'change site': (site, id) => site.label(id, { 'skein.site': 'other' }),
  reject: (site, id) => (site.node(id).defect = 'rejected'),
  fail: (site, id) => (site.node(id).defect = 'failed'),
} satisfies Record<string, Effect>

export type SiteEvent = readonly [type: string, target: number, waitMs: number]

export interface SiteWorld {
  readonly size: number
  readonly hasData: boolean
  /** Whether a node has capacity for only one task. */
  readonly isTight: boolean
  readonly lagMs: number
  readonly seed: number
  readonly events: readonly SiteEvent[]
  /** The node that returns first, and the time between two returns. */
  readonly healing: readonly [first: number, gapMs: number]
}

export function anySiteWorld(types: readonly string[]): fc.Arbitrary<SiteWorld> {
  const waitMs = fc.constantFrom(1_000, 3_000, 7_000, 12_000, 12_000, 20_000, 40_000, 320_000)
  return fc.record({
    size: fc.constantFrom(2, 3),
    hasData: fc.boolean(),
    isTight: fc.boolean(),
    lagMs: fc.constantFrom(0, 4_000),
    seed: fc.nat(1_000),
    events: fc.array(
      fc.tuple(
        fc.constantFrom(...types, 'swap power', 'swap power', 'cut uplink'),
        fc.nat(5),
        waitMs,
      ),
      { maxLength: 12 },
    ),
    healing: fc.tuple(fc.nat(2), fc.constantFrom(0, 3_000, 40_000)),
  })
}

const EFFECTS: Record<string, Effect> = { ...FAULTS, ...CHANGES }

export async function convergeSite(world: SiteWorld): Promise<void> {
  const { size, events } = world
  const spec = world.hasData ? database(STANDBY) : serviceSpec('db', 1, { Labels: STANDBY })
  const Resources = { Reservations: { NanoCPUs: world.isTight ? 3e9 : 0 } }
  const Placement = { Constraints: ['node.labels.excluded!=yes'] }
  const site = await FakeSite.start(withTemplate(spec, { Resources, Placement }), size, world.seed)
  site.lagMs = world.lagMs
  site.swarm.latencyMs = world.seed % 2 === 0 ? 0 : 35
  watchVolumes(site)
  for (const [type, target, waitMs] of events) {
    await EFFECTS[type]?.(site, at(site.nodes, target % size).id)
    await site.wait(waitMs)
  }
  const hasChanges = events.some(([type]) => type in CHANGES)
  const survivor = hasChanges ? undefined : undisputedTask(site)
  await heal(site, world.healing)
  if (hasChanges) await undoChanges(site)
  if (events.some(([type]) => type === 'scale')) await followAdvice(site)
  if (survivor)
    deepStrictEqual(
      site.started.map(({ id }) => id),
      [survivor.id],
      'healing restarted the task',
    )
  assertPaired(site)
  if (world.hasData) await assertDataReported(site)
  await assertIdleAndRemovable(site)
}

function watchVolumes({ swarm, disks, started }: FakeSite): void {
  const firstId = at(started, 0).id
  swarm.afterEachStep.push(() => {
    for (const [path, { writes }] of disks.volumes) ok(writes.has(firstId), `${path} started empty`)
  })
}

/** Returns the only task, unless a later turn or a successor has already displaced it. */
function undisputedTask(site: FakeSite): Task | undefined {
  const [task, other] = site.started
  if (task?.status.state !== 'running' || other !== undefined) return undefined
  const node = site.node(task.nodeId)
  const { pair, rule } = node.side ?? {}
  if (!node.isWanted(task.id) || !rule?.isPrimary || pair?.id !== site.pair?.id) return undefined
  const isOvertaken = site.nodes.some(
    ({ side }) => side && side.pair.id === pair?.id && side.rule.turn > rule.turn,
  )
  const hasSuccessor = site.swarm.tasks(site.id).some((each) => {
    return shouldRun(each) && !isUnassigned(each) && pair && !partnerOf(pair, each.nodeId)
  })
  return isOvertaken || hasSuccessor ? undefined : task
}

/** The site's own network is repaired first, and its nodes then reach the leader one by one. */
async function heal(site: FakeSite, [first, gapMs]: SiteWorld['healing']): Promise<void> {
  const { nodes, offline } = site
  for (const id of site.swarm.unreachable) offline.add(id)
  site.split.clear()
  site.unplugged.clear()
  for (const node of nodes) {
    node.defect = undefined
    site.powerOn(node.id)
  }
  for (const position of nodes.keys()) {
    offline.delete(at(nodes, (first + position) % nodes.length).id)
    await site.wait(gapMs)
  }
  await site.wait(80_000)
}

async function undoChanges(site: FakeSite): Promise<void> {
  for (const { id } of site.nodes) {
    site.swarm.setAvailability(id, 'active')
    site.label(id, {})
  }
  site.update((spec) => ({ ...withReplicas(spec, 1), Labels: STANDBY }))
  await site.wait(100_000)
}

/** The leader cannot adopt a takeover in a slot that it has removed. */
async function followAdvice(site: FakeSite): Promise<void> {
  const { store } = site.swarm
  const [service, [record]] = [site.swarm.service(site.id), store.list('slotVolumes')]
  const advice = record && missingTrouble(store, service, record)?.advice
  const node = store.get('nodes', /--node host-(\S+)/.exec(advice ?? '')?.[1] ?? '')
  if (node === undefined) return
  site.swarm.write(chooseVolumes(store, service, { slots: [], node, newVolumeId: () => '' }))
  await site.wait(40_000)
}

function assertPaired({ swarm, id, started, pair, standby }: FakeSite): void {
  const wanted = swarm.tasks(id).filter(shouldRun)
  const reasons = wanted.flatMap(({ status }) => status.err ?? []).join()
  equal(started.length, 1, `${started.length} tasks run: ${reasons}`)
  deepStrictEqual(
    withoutStandbys(wanted).map((task) => task.id),
    [started[0]?.id],
  )
  equal(pair?.primaryNodeId, started[0]?.nodeId, 'the running task is not a primary')
  ok(standby?.status.pair?.isReady, 'the standby is not ready')
  ok(!wanted.some((task) => isDirty(swarm.store, swarm.service(id), task)), 'a task is outdated')
}

async function assertDataReported(site: FakeSite): Promise<void> {
  const { swarm, disks } = site
  const task = at(site.started, 0)
  deepStrictEqual([...disks.lostWriters(), ...disks.overwrites], [], 'writes were destroyed')
  equal(disks.contents.admit(task).err, undefined, 'the record does not claim the live data')
  const isComplete = disks.writes.keys().every((writerId) => disks.hasWritesOf(task, writerId))
  equal(site.notices.length === 0, isComplete, `wrong notices: ${site.notices.join()}`)
  if (!isComplete) swarm.write(acceptMoves(swarm.store, site.id))
  await swarm.restartLeader()
  await site.wait(2_000)
  deepStrictEqual(site.notices, [], 'a notice has come back')
}

async function assertIdleAndRemovable(site: FakeSite): Promise<void> {
  const { swarm } = site
  const decisions = (): object[] => [
    ...swarm.store.list('tasks'),
    ...swarm.store.list('slotVolumes'),
  ]
  const before = decisions()
  await site.wait(65_000)
  deepStrictEqual(decisions(), before, 'an idle pair makes the leader write')
  swarm.write(removeService(swarm.store, site.id))
  await site.wait(15_000)
  deepStrictEqual([...site.started, ...swarm.store.list('tasks')], [])
  await swarm.depose()
  await site.disks.stop()
}
