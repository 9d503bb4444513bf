/** Runs a sequence of events on a fake swarm with disks, and checks the invariants of volumes. */
import { assert } from '../../base/assert.ts'
import { isJob, replicasOf } from '../orchestrator/service-mode.ts'
import { isPending, shouldRun } from '../task-state.ts'
import { missingTrouble } from '../volumes/data-conflicts.ts'
import { applyDataEvent, maybeChoose, wait, type DataEvent, type DataWorld } from './data-events.ts'
import { DataOracle } from './data-oracle.ts'
import { FakeDisks } from './fake-disks.ts'
import { FakeSwarm } from './fake-swarm.ts'
import { watchPlanner } from './planner-oracle.ts'
import { withTemplate } from './specs.ts'

/** What a world has exercised. */
export interface DataOutcome {
  readonly copies: number
  readonly keptVolumes: number
  readonly lossyStarts: number
  readonly splits: number
  /** How often the services needed an operator before they all ran. */
  readonly choices: number
}

/**
 * Applies `events`, and then heals all nodes and drops all constraints. Every service must then
 * run, if necessary after an operator has followed the advice of each problem.
 */
export async function convergeWithData(
  events: readonly DataEvent[],
  seed: number,
  latencyMs: number,
): Promise<DataOutcome> {
  const swarm = new FakeSwarm(seed)
  const disks = new FakeDisks(swarm)
  disks.start()
  const world = { swarm, disks, oracle: new DataOracle(swarm, disks) }
  watchPlanner(swarm)
  swarm.latencyMs = latencyMs
  await swarm.start(4)
  // The leader is never cut off, so tasks should start on the other nodes.
  swarm.setAvailability('n0', 'pause')
  for (const event of [...events, { type: 'heal', target: 0 } as const]) {
    await applyDataEvent(world, event)
    await swarm.settle(20)
  }
  await wait(swarm, 20_000)
  for (const { id, spec } of swarm.store.list('services')) {
    if (spec.TaskTemplate.Placement?.Constraints?.length)
      swarm.updateService(id, (current) => withTemplate(current, { Placement: {} }))
  }
  await wait(swarm, 100_000)
  let choices = 0
  for (let count = followAdvice(world); count > 0; count = followAdvice(world)) {
    choices += count
    assert(choices < 20, 'the advice does not help')
    await wait(swarm, 25_000)
  }
  assertRunning(swarm)
  const { oracle } = world
  oracle.assertSettled()
  await swarm.depose()
  await disks.stop()
  const { lossyStarts, splits } = oracle
  return {
    copies: disks.requests.length,
    keptVolumes: disks.contents.keptCount,
    lossyStarts,
    splits,
    choices,
  }
}

/** Returns the number of slots for which a choice was made. */
function followAdvice(world: DataWorld): number {
  const { store } = world.swarm
  return store.list('slotVolumes').filter(({ id }) => {
    const record = store.get('slotVolumes', id)
    const service = store.get('services', record?.serviceId ?? '')
    const advice = record && service && missingTrouble(store, service, record)?.advice
    if (record === undefined || service === undefined || advice === undefined) return false
    const hostname = /--node (host-\S+)/.exec(advice)?.[1]
    const nodeId = store.find('nodes', 'name', hostname ?? '')[0]?.id ?? ''
    return maybeChoose(world, service, { nodeId, slots: [record.slot] })
  }).length
}

function assertRunning(swarm: FakeSwarm): void {
  for (const { id, spec } of swarm.store.list('services')) {
    const live = swarm.tasks(id).filter(shouldRun)
    // Replicas that use one name wait if the other nodes hold each other's copies.
    const isCrowded = live.some(
      (task) => isPending(task) && /no suitable node \(node/.test(task.status.err ?? ''),
    )
    const wanted = isJob(spec) ? live.length : replicasOf(spec)
    const reasons = live.flatMap(({ status }) => status.err ?? []).join('; ')
    assert(
      isCrowded || swarm.running(id).length === wanted,
      `${spec.Name} is not running: ${reasons}`,
    )
  }
}
