/** Predicts the effect of requests on a fake swarm, and checks that the predictions come true. */
import { deepStrictEqual } from 'node:assert'
import { seededRandom } from '../../base/random.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { ForkedStore } from '../prediction/forked-store.ts'
import { Prediction, type Outcome } from '../prediction/prediction.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { FakeSwarm } from './fake-swarm.ts'
import { applyEvent, type Event } from './world/events.ts'
import { World } from './world/world.ts'

/** Long enough for a node to be marked down, and for the leader to restart a task. */
const OUTAGE_MS = 21_000
/** Longer than any pause in the course of an update. */
const QUIET_MS = 300

/** A prediction has its own randomness, so that it cannot disturb the swarm. */
function startPrediction(swarm: FakeSwarm): Promise<Prediction> {
  const components = { clock: swarm.clock, random: seededRandom(0) }
  const failures = swarm.control.failureCounts() ?? []
  return Prediction.start(swarm.store, components, {
    failures,
    signal: new AbortController().signal,
  })
}

export async function predict(swarm: FakeSwarm, actions: readonly Action[]): Promise<Outcome> {
  const prediction = await startPrediction(swarm)
  prediction.store.write(actions)
  return prediction.finish()
}

/** A swarm that can repeat its users' transactions on a copy of its store. */
class MirroredSwarm extends FakeSwarm {
  mirror: ForkedStore | undefined

  override write(actions: readonly Action[]): void {
    super.write(actions)
    this.mirror?.write(actions)
  }
}

/**
 * Builds a world from `history`. Then predicts each of the `requests`, carries it out, and checks
 * that exactly the predicted slots have changed, in the predicted way.
 */
export async function checkPredictions(
  history: readonly Event[],
  requests: readonly Event[],
  seed: number,
): Promise<void> {
  const swarm = new MirroredSwarm(seed, 27)
  const world = new World(swarm)
  await world.start('--')
  for (const event of history) {
    await applyEvent(world, event)
    await world.wait(20)
  }
  await world.wait(OUTAGE_MS)
  for (const request of requests) {
    await settleFully(world)
    const before = observe(swarm)
    const prediction = await startPrediction(swarm)
    swarm.mirror = prediction.store
    await applyEvent(world, request)
    swarm.mirror = undefined
    const outcome = await prediction.finish()
    await settleFully(world)
    deepStrictEqual(predictedChanges(outcome), actualChanges(before, observe(swarm)))
  }
  await swarm.depose()
  await world.disks.stop()
}

async function settleFully(world: World): Promise<void> {
  const { swarm } = world
  for (let index = -1; index !== swarm.store.index;) {
    index = swarm.store.index
    await world.wait(QUIET_MS)
  }
}

/** What a user sees of the slots, each named `<service>.<slot or node>`. */
interface Slots {
  readonly placed: ReadonlyMap<string, { readonly id: string; readonly nodeId: string }>
  readonly pending: ReadonlyMap<string, string | undefined>
  /** The records of the slots' data by ID, which a new service of the same name inherits. */
  readonly data: ReadonlyMap<string, SlotVolumes>
}

function observe({ store }: FakeSwarm): Slots {
  const tasks = store
    .list('tasks')
    .filter(shouldRun)
    .map((task) => [`${task.serviceId}.${task.slot || task.nodeId}`, task] as const)
  const pending = tasks.filter(([, task]) => isUnassigned(task))
  return {
    placed: new Map(tasks.filter(([, task]) => !isUnassigned(task))),
    pending: new Map(pending.map(([name, { status }]) => [name, status.err])),
    data: new Map(store.list('slotVolumes').map((record) => [record.id, record])),
  }
}

function actualChanges(before: Slots, after: Slots): string[] {
  const lines: string[] = []
  for (const name of new Set([...before.placed.keys(), ...after.placed.keys()])) {
    const [old, next] = [before.placed.get(name), after.placed.get(name)]
    if (old?.id !== next?.id) lines.push(`${name}: ${old?.nodeId} → ${next?.nodeId}`)
  }
  for (const [name, reason] of after.pending) {
    if (!before.pending.has(name)) lines.push(`${name}: ${reason}`)
  }
  for (const { id, serviceId, slot, current } of after.data.values()) {
    const { nodeId } = before.data.get(id)?.current ?? current
    if (nodeId !== current.nodeId) lines.push(`${serviceId}.${slot}: data left on ${nodeId}`)
  }
  return lines.toSorted()
}

function predictedChanges({ services }: Outcome): string[] {
  const lines = services.flatMap(({ serviceId, changes }) =>
    changes.flatMap(({ slot, from, to, reason, leftBehind }) => {
      const name = `${serviceId}.${slot || (from ?? to)}`
      const change = `${name}: ${reason ?? `${from} → ${to}`}`
      return leftBehind ? [change, `${name}: data left on ${leftBehind.nodeId}`] : [change]
    }),
  )
  return lines.toSorted()
}
