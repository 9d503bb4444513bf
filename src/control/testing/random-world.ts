/** Runs a sequence of events on a fake swarm and checks that its services converge. */
import { assert } from '../../base/assert.ts'
import type { Service } from '../../store/tables/services.ts'
import { isUsable } from '../orchestrator/slots.ts'
import { meetsConstraintExpressions } from '../scheduler/constraints.ts'
import { FakeDisks } from './fake-disks.ts'
import { FakeSwarm } from './fake-swarm.ts'
import { watchPlanner } from './planner-oracle.ts'
import { RebalanceOracle } from './rebalance-oracle.ts'
import { withImage } from './specs.ts'
import { VolumeOracle } from './volume-oracle.ts'
import { applyEvent, copiesVolumes, reservesProcessors, type Event } from './world-events.ts'
import { watchHandovers } from './handover-oracle.ts'

/**
 * Applies `events` and updates all services. Then makes every node healthy and eligible again, and
 * checks that the services converge.
 */
export async function converge(
  events: readonly Event[],
  seed: number,
  latencyMs: number,
  format?: number,
): Promise<void> {
  const swarm = new FakeSwarm(seed, 27, format)
  const disks = new FakeDisks(swarm)
  if (events.some(copiesVolumes)) disks.start()
  const oracle = new VolumeOracle(swarm, disks, maxPerNode)
  watchPlanner(swarm)
  watchHandovers(swarm)
  const rebalancing = new RebalanceOracle(swarm)
  swarm.latencyMs = latencyMs
  await swarm.start(3)
  for (const event of events) {
    await applyEvent(swarm, event)
    await swarm.settle(20)
  }
  // Start an update while nodes may still be unreachable, drained or otherwise unusable.
  for (const { id } of swarm.store.list('services')) {
    swarm.updateService(id, (spec) => withImage(spec, 'web:4'))
  }
  await swarm.settle(300)
  swarm.unreachable.clear()
  swarm.withoutRestarts.clear()
  for (const node of swarm.store.list('nodes')) swarm.setAvailability(node.id, 'active')
  for (const { id } of swarm.store.list('nodes')) {
    swarm.updateNode(id, (node) => ({ spec: { ...node.spec, Labels: { disk: 'ssd' } } }))
  }
  await swarm.settle(45_000)
  assertConverged(swarm)
  await rebalancing.assertEndsBalanced()
  oracle.assertNoViolations()
  await swarm.depose()
  await disks.stop()
  assert(swarm.clock.pending === 0, 'no timer is left')
}

/** Checks that every service has as many replicas as fit, up to date and in distinct slots. */
function assertConverged(swarm: FakeSwarm): void {
  const { store } = swarm
  for (const service of store.list('services')) {
    if (isBlocked(swarm, service)) continue
    const limit = maxPerNode(service) * store.list('nodes').length
    const replicas = Math.min(service.spec.Mode?.Replicated?.Replicas ?? Infinity, limit)
    const running = swarm.running(service.id)
    assert(
      running.length === replicas,
      `${service.id}: ${running.length} of ${replicas} replicas are running`,
    )
    const slotKeys = running.map(({ slot, nodeId }) => (slot === 0 ? nodeId : slot))
    assert(new Set(slotKeys).size === replicas, `${service.id}: a slot has two tasks`)
    for (const task of running) {
      const { Image } = service.spec.TaskTemplate.ContainerSpec
      assert(task.spec.ContainerSpec.Image === Image, `${task.id} has an old image`)
      const node = store.get('nodes', task.nodeId)
      const fits =
        node !== undefined &&
        isUsable(node) &&
        meetsConstraintExpressions(service.spec.TaskTemplate.Placement?.Constraints, node)
      assert(fits, `${task.id} runs on an ineligible node`)
    }
  }
  const orphans = store.list('tasks').filter((task) => !store.get('services', task.serviceId))
  assert(orphans.length === 0, 'tasks of removed services are gone')
}

/** Returns the maximum number of the service's tasks on one node. */
function maxPerNode(service: Service): number {
  const { Mode, EndpointSpec, TaskTemplate } = service.spec
  const hasHostPort = EndpointSpec?.Ports?.some((port) => port.PublishMode === 'host') === true
  if (Mode?.Global !== undefined || hasHostPort || reservesProcessors(service)) return 1
  const limit = TaskTemplate.Placement?.MaxReplicas ?? 0
  return limit === 0 ? Infinity : limit
}

/** Whether another service holds the port that `service` requests. */
function isBlocked(swarm: FakeSwarm, service: Service): boolean {
  const requested = service.spec.EndpointSpec?.Ports?.[0]?.PublishedPort ?? 0
  const others = swarm.store.list('services').filter((other) => other.id !== service.id)
  const usedPorts = others.flatMap((other) => other.endpoint?.ports ?? [])
  return requested !== 0 && usedPorts.some((port) => port.publishedPort === requested)
}
