/**
 * Random worlds in which a service with canaries is updated again and again. No version may leave
 * the canary nodes before its promotion, and the phase may not stop a task on another node.
 */
import { deepStrictEqual, ok } from 'node:assert'
import * as fc from 'fast-check'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isLost } from '../orchestrator/slots.ts'
import { slotKeyOf } from '../indexes/slot-index.ts'
import { isStandby } from '../task-state.ts'
import { CanaryFixture } from './canary-fixture.ts'
import { FakeDisks } from './fake-disks.ts'
import { volume } from './specs.ts'
import { anyEvent, applyEvent, type Event } from './world-events.ts'
import { wouldSkipCanaries } from '../commands/canary-commands.ts'
import { serviceCounts } from '../commands/commands.ts'

const TaskTemplate = { ContainerSpec: { Image: '', Mounts: [volume('data-{{.Task.Slot}}')] } }

const KINDS = {
  replicated: {},
  global: { fields: { Mode: { Global: {} } } },
  'start-first': { fields: { UpdateConfig: { Parallelism: 2, Order: 'start-first' } } },
  'no download first': { labels: { 'skein.download-first': 'off' } },
  'per site': { labels: { 'skein.replicas-per-site': '2' } },
  'with standbys': { labels: { 'skein.standby': 'on' } },
  rebalanced: { labels: { 'skein.rebalance': 'on' } },
  single: { labels: { 'skein.partition': 'single:5s' } },
  'with data': { fields: { TaskTemplate } },
  'moving data': { labels: { 'skein.volumes': 'move' }, fields: { TaskTemplate } },
} satisfies Record<string, Kind>

interface Kind {
  readonly labels?: Labels
  readonly fields?: Partial<ServiceSpec>
}

type CanaryEvent =
  | { readonly type: 'deploy'; readonly behaviour: 'run' | 'fail' | 'reject' | 'wait' }
  | { readonly type: 'promote' }
  | { readonly type: 'site'; readonly target: number; readonly site: string }

const EXCLUDED: readonly Event['type'][] = ['create', 'image', 'remove', 'label']

const anyDeployment = fc.record({
  type: fc.constant('deploy' as const),
  behaviour: fc.constantFrom(...(['run', 'run', 'run', 'fail', 'reject', 'wait'] as const)),
})
const anyCanaryEvent = fc.oneof<fc.WeightedArbitrary<CanaryEvent | Event>[]>(
  { weight: 12, arbitrary: anyEvent.filter(({ type }) => !EXCLUDED.includes(type)) },
  { weight: 2, arbitrary: anyDeployment },
  { weight: 1, arbitrary: fc.constant({ type: 'promote' }) },
  {
    weight: 1,
    arbitrary: fc.record({
      type: fc.constant('site'),
      target: fc.nat(5),
      site: fc.constantFrom('north', 'west'),
    }),
  },
)

export const anyCanaryWorld = fc.record({
  kind: fc.constantFrom(...(Object.keys(KINDS) as (keyof typeof KINDS)[])),
  isTimed: fc.boolean(),
  seed: fc.integer({ min: 1, max: 1_000_000 }),
  latencyMs: fc.constantFrom(0, 0, 35, 150),
  events: fc.array(anyCanaryEvent, { minLength: 6, maxLength: 24, size: 'max' }),
})

type World = typeof anyCanaryWorld extends fc.Arbitrary<infer T> ? T : never

export async function runCanaryWorld(world: World): Promise<void> {
  const { labels, fields }: Kind = KINDS[world.kind]
  const web = new CanaryFixture(world.seed)
  const { swarm } = web
  const disks = new FakeDisks(swarm)
  if (world.kind === 'moving data') disks.start()
  await web.start({ ...labels, ...(world.isTimed && { 'skein.update.wait': '6s' }) }, fields)
  swarm.latencyMs = world.latencyMs
  watch(web)
  for (const event of [{ type: 'deploy', behaviour: 'run' } as const, ...world.events]) {
    await apply(web, event)
    await web.run(0.3)
  }
  await heal(web)
  await apply(web, { type: 'deploy', behaviour: 'run' })
  await web.run(20)
  const { state = '' } = web
  ok(/waiting|unmatched|^updating|^completed/.test(state), `the update is stuck in "${state}"`)
  if (state.startsWith('canary')) web.promote(state === 'canary unmatched')
  await web.run(30)
  const { spec } = swarm.service(web.id)
  const images = swarm.running(web.id).map((task) => task.spec.ContainerSpec.Image)
  const length = serviceCounts(swarm.store, swarm.service(web.id)).desiredTasks
  deepStrictEqual(images, Array<string>(length).fill(spec.TaskTemplate.ContainerSpec.Image))
  await swarm.depose()
  await disks.stop()
}

async function heal({ swarm }: CanaryFixture): Promise<void> {
  swarm.unreachable.clear()
  swarm.withoutRestarts.clear()
  swarm.behaviours.clear()
  for (const { id } of swarm.store.list('nodes')) swarm.setAvailability(id, 'active')
  await swarm.settle(10_000, 100)
}

async function apply(web: CanaryFixture, event: CanaryEvent | Event): Promise<void> {
  const { swarm } = web
  const { canary, previousSpec } = swarm.service(web.id)
  if (event.type === 'deploy') {
    const image = `web:v${swarm.store.index}`
    swarm.behaviours.set(image, event.behaviour)
    await web.deploy(image, 0)
  } else if (event.type === 'promote') {
    if (canary !== undefined) web.promote(true)
  } else if (event.type === 'site') {
    web.formerCanaries.add(`n${event.target}`)
    web.setSite(`n${event.target}`, event.site)
  } else if (event.type === 'wait') await web.run(event.durationMs / 1000)
  else if (event.type !== 'rollback' || !wouldSkipCanaries(swarm.store, swarm.service(web.id))) {
    // A rollback has no canary phase.
    if (event.type === 'rollback' && canary === undefined && previousSpec !== undefined)
      web.promoted.add(previousSpec.TaskTemplate.ContainerSpec.Image)
    await applyEvent(swarm, event)
  }
}

function watch(web: CanaryFixture): void {
  const { swarm } = web
  swarm.store.onCommit((commit) => {
    for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
      if (table === 'services' && before?.canary && after && !after.canary) {
        if (before.specVersion === after.specVersion)
          web.promoted.add(after.spec.TaskTemplate.ContainerSpec.Image)
      } else if (table === 'tasks' && before && after && isDisturbed(web, before, after))
        swarm.afterEachStep.push(() => ok(false, `task ${after.id} was stopped before promotion`))
    }
  })
}

/** With latency, the leader may have decided before the phase began or the node came back. */
function isDisturbed(web: CanaryFixture, before: Task, after: Task): boolean {
  const { swarm } = web
  if (swarm.latencyMs > 0 || swarm.service(web.id).canary === undefined) return false
  const isStopped = before.desiredState === 'running' && after.desiredState === 'shutdown'
  if (!isStopped || after.status.state !== 'running' || isStandby(after)) return false
  if (web.mayRunCanaries(after.nodeId) || isLost(swarm.store, after)) return false
  // The slot may have been in the middle of a failover, or of an earlier update.
  return !swarm.tasks(web.id).some((other) => {
    const isEarlier = other.meta.createdVersion < swarm.store.index
    const isLive = other.desiredState === 'running' || other.desiredState === 'ready'
    return slotKeyOf(other) === slotKeyOf(after) && isEarlier && isLive
  })
}
