/** Draws and runs a random world (docs/internals/testing.md). Every run of it is the same. */
import * as fc from 'fast-check'
import { LATEST_FORMAT } from '../../../store/format.ts'
import { RETURN_GRACE_MS } from '../../volumes/returning-nodes.ts'
import { RETIRE_AFTER_MS } from '../../slot/pair-facts.ts'
import { FakeSwarm } from '../fake-swarm.ts'
import { watchHandovers } from '../handover-oracle.ts'
import { watchPairs } from '../pair-oracle.ts'
import { watchPlanner } from '../planner-oracle.ts'
import { watchSites } from '../site-oracle.ts'
import { watchAvailability } from './availability-oracle.ts'
import { watchCanaries } from './canary-oracle.ts'
import { DataOracle } from './data-oracle.ts'
import { anyDeployment, anyPlainDeployment, anyStack, type Deployment } from './deployments.ts'
import { assertAtRest, assertRemovable, converge, heal } from './ending.ts'
import { EVENT_TYPES, anyEventOf, applyEvent, type Event, type EventType } from './events.ts'
import { RebalanceOracle } from './rebalance-oracle.ts'
import { anyStory } from './stories.ts'
import { LEADER, World } from './world.ts'

export interface Scenario {
  readonly events: readonly Event[]
  /** The sites of the nodes `n1`, `n2` …, with one letter each or `-` for none. */
  readonly sites?: string
  readonly seed?: number
  readonly format?: number
  /** The latency of the leader's proposals. */
  readonly latencyMs?: number
  /** The longest delay of a node's replica and reports. */
  readonly lagMs?: number
  /** Which of the unreachable nodes returns first at the end, and the time between two returns. */
  readonly healing?: readonly [first: number, gapMs: number]
}

/** The events that are drawn more often than the others, because most features act on them. */
const FREQUENT: readonly EventType[] = [
  ...Array<EventType>(8).fill('update'),
  ...Array<EventType>(8).fill('drain'),
  ...Array<EventType>(6).fill('swap power'),
  ...Array<EventType>(4).fill('cut off'),
  ...Array<EventType>(2).fill('split pair'),
  'cut uplink',
  'rebalance',
  'update badly',
  'kill',
  'scale',
  'promote',
]

/** The events of a swarm whose services have neither labels nor data. */
export const PLAIN_EVENTS: readonly EventType[] = [
  'update',
  'rollback',
  'scale',
  'remove',
  'kill',
  'drain',
  'pause',
  'activate',
  'exclude',
  'include',
  'stop restarting',
  'cut off',
  'repair',
  'election',
  'reject plan',
  'lose response',
]

/** Many events follow each other closely, so that they race with the leader's reactions. */
const PAUSES_MS = [0, 0, 0, 20, 60, 300, 600, 600, 3_000, 12_000, 20_000, 70_000]

/** A long outage retires a standby, and outlasts the grace period of returning nodes. */
const anyPause = fc.oneof(
  { weight: 40, arbitrary: fc.constantFrom(...PAUSES_MS) },
  fc.constant(Math.max(RETIRE_AFTER_MS, RETURN_GRACE_MS) + 20_000),
)

function anyScenarioOf(
  anyStart: fc.Arbitrary<Deployment[]>,
  anyService: fc.Arbitrary<Deployment>,
  types: readonly EventType[],
  stories: fc.Arbitrary<Event[]> = fc.constant([]),
): fc.Arbitrary<Scenario> {
  const deployment = anyService.map((service): Event => ['deploy', service])
  const event = fc.oneof({ weight: 12, arbitrary: anyEventOf(types) }, deployment)
  // Without healing now and then, the later events would find nothing that still runs.
  const step = fc.tuple(event, anyPause, fc.nat(4)).map(([each, pauseMs, chance]): Event[] => {
    const healing: Event[] = chance === 4 ? [['heal'], ['wait', 600]] : []
    return pauseMs === 0 ? [each] : [each, ['wait', pauseMs], ...healing]
  })
  const events = fc.tuple(
    // The leader's node never fails, so it is often kept free of tasks.
    fc.constantFrom<Event[]>([], [['pause', LEADER]], [['pause', LEADER]]),
    anyStart.map((services) => services.map((service): Event => ['deploy', service])),
    fc.constantFrom<Event[]>([], [['wait', 600]], [['wait', 600]]),
    fc.array(step, { maxLength: 40, size: 'max' }).map((steps) => steps.flat()),
  )
  return fc.record({
    sites: fc.constantFrom('aa', '--', 'aaa', 'aabb', 'aabb', 'aaabb', 'aabbc'),
    seed: fc.integer({ min: 1, max: 1_000_000 }),
    latencyMs: fc.constantFrom(0, 0, 7, 35, 150),
    lagMs: fc.constantFrom(0, 0, 0, 4_000),
    healing: fc.tuple(fc.nat(2), fc.constantFrom(0, 3_000, 40_000)),
    events: fc.tuple(events, stories, fc.nat(40)).map(([parts, story, position]) => {
      return [...parts.slice(0, -1).flat(), ...parts[3].toSpliced(position, 0, ...story)]
    }),
  })
}

export const anyScenario = anyScenarioOf(
  anyStack,
  anyDeployment,
  [...EVENT_TYPES, ...FREQUENT],
  anyStory,
)

/** Before format 4, an update stops a task first, and a returning node has no grace period. */
export const anyOlderScenario: fc.Arbitrary<Scenario> = fc
  .tuple(
    anyScenarioOf(
      fc.array(anyPlainDeployment, { minLength: 1, maxLength: 3 }),
      anyPlainDeployment,
      PLAIN_EVENTS,
    ),
    fc.constantFrom(1, 3),
  )
  .map(([scenario, format]) => ({ ...scenario, format }))

/** `observe` is called before anything has happened. @throws if an invariant is violated */
export async function runScenario(
  scenario: Scenario,
  observe?: (world: World) => void,
): Promise<void> {
  const { sites = '--', seed = 1, format = LATEST_FORMAT, healing = [0, 0] } = scenario
  const swarm = new FakeSwarm(seed, 27, format)
  const world = new World(swarm)
  watchPlanner(swarm)
  watchHandovers(swarm)
  watchPairs(swarm)
  watchSites(swarm, world.disks)
  watchCanaries(world)
  watchAvailability(world)
  const data = new DataOracle(world)
  const rebalancing = new RebalanceOracle(world)
  observe?.(world)
  swarm.latencyMs = scenario.latencyMs ?? 0
  world.lagMs = scenario.lagMs ?? 0
  await world.start(sites)
  for (const event of scenario.events) {
    await applyEvent(world, event)
    await world.wait(20)
  }
  await heal(world, ...healing)
  await converge(world)
  const nodeCount = swarm.store.list('nodes').length
  await rebalancing.assertEndsBalanced()
  // The node that was added for rebalancing may also have got the tasks of other services.
  if (swarm.store.list('nodes').length > nodeCount) await converge(world)
  data.assertSettled()
  await assertAtRest(world)
  await assertRemovable(world)
}
