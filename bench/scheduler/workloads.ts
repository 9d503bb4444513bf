/** The nodes and services that the scheduler benchmarks use, and checks of the placements. */
import assert from 'node:assert/strict'
import { formatIpv4 } from '../../src/base/ipv4.ts'
import { newIdentifier } from '../../src/base/identifiers.ts'
import { systemRandom } from '../../src/base/random.ts'
import type { ServiceSpec, TaskSpec } from '../../src/store/specs/spec.ts'
import type { Node } from '../../src/store/tables/nodes.ts'
import type { Task } from '../../src/store/tables/tasks.ts'
import { nodeDraft, serviceSpec, taskSpec } from '../../src/store/testing/fixtures.ts'
import type { Draft } from '../../src/store/transactions/transaction.ts'
import type { StoreView } from '../../src/store/view.ts'

export interface Size {
  readonly tasks: number
  readonly nodes: number
}

/** Skein's limit for one service. Larger workloads consist of several services. */
const SERVICE_REPLICAS_MAX = 10_000
const ZONES = 7
export const MIB = 1024 ** 2

/** Large enough for 65,536 nodes with a /24 each. */
export const ADDRESS_POOL = '10.0.0.0/8'

/** Each node has 4 CPUs and 4 GiB, which is enough for 40 tasks of this size. */
export const RESERVATIONS = { NanoCPUs: 100e6, MemoryBytes: 64 * MIB }

/** Skein encrypts a service's environment, and encrypts its key for each node that runs a task. */
export const ENVIRONMENT = { DATABASE_URL: 'postgres://web:password@database/web' }

export const PLAIN = taskSpec()

/** Excludes a fifth of the nodes, and spreads the tasks over the zones. */
export const CONSTRAINED = taskSpec({
  Resources: { Reservations: RESERVATIONS },
  Placement: {
    Constraints: ['node.labels.disk==ssd', 'node.platform.os==linux'],
    Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }],
  },
})

/** Needs more memory than any node has, so its tasks stay pending. */
export const OVERSIZED = taskSpec({ Resources: { Reservations: { MemoryBytes: 8_192 * MIB } } })

/** Returns the record of a worker that has joined, but that the leader has not marked ready yet. */
export function simulatedNode(number: number): Draft<Node> {
  const Labels = { zone: `zone-${number % ZONES}`, disk: number % 5 === 4 ? 'hdd' : 'ssd' }
  return nodeDraft(newIdentifier(systemRandom), {
    spec: { Role: 'worker', Availability: 'active', Labels },
    status: { state: 'unknown', message: '' },
    // These subnets start at 10.128.0.0, away from those that the leader allocates first.
    subnet: `${formatIpv4(0x0a_80_00_00 + number * 256)}/24`,
  })
}

/** Returns as few services as can hold `tasks` replicas in total. */
export function servicesFor(name: string, tasks: number, template: TaskSpec): ServiceSpec[] {
  return Array.from({ length: Math.ceil(tasks / SERVICE_REPLICAS_MAX) }, (_, index) => {
    const replicas = Math.min(SERVICE_REPLICAS_MAX, tasks - index * SERVICE_REPLICAS_MAX)
    return serviceSpec(`${name}-${index}`, replicas, { TaskTemplate: template })
  })
}

export function isAssigned(task: Task): boolean {
  return task.status.state === 'assigned'
}

export function hasPendingReason(task: Task): boolean {
  return task.status.state === 'pending' && task.status.err !== undefined
}

/** Resolves in the commit that makes `matches` true for the `count`th task. */
export function untilTasks(
  store: StoreView,
  count: number,
  matches: (task: Task) => boolean,
): Promise<void> {
  let remaining = count
  return new Promise((resolve) => {
    const unsubscribe = store.onCommit((commit) => {
      if (commit.type !== 'changes') return
      for (const change of commit.changes) {
        if (change.table !== 'tasks' || change.after === undefined) continue
        if (matches(change.after) && !(change.before && matches(change.before))) remaining -= 1
      }
      if (remaining > 0) return
      unsubscribe()
      resolve()
    })
  })
}

/**
 * Checks that each replica has one task, with its own address, on a node that meets the
 * constraints and has the capacity, and that the tasks are spread evenly.
 */
export function verifyPlacement(store: StoreView, specs: readonly ServiceSpec[]): void {
  const nodes = store.list('nodes').filter((node) => node.spec.Availability === 'active')
  const placed = specs.flatMap((spec) => verifyService(store, spec, nodes))
  const addresses = new Set(placed.flatMap((task) => task.address ?? []))
  assert.equal(addresses.size, placed.length, 'each task must have its own address')
  for (const node of nodes) {
    const reserved = store
      .find('tasks', 'nodeId', node.id)
      .reduce((sum, task) => sum + (task.spec.Resources?.Reservations?.NanoCPUs ?? 0), 0)
    assert.ok(reserved <= node.description.resources.nanoCpus, 'a node is overcommitted')
  }
}

function verifyService(store: StoreView, spec: ServiceSpec, nodes: readonly Node[]): Task[] {
  const [service] = store.find('services', 'name', spec.Name)
  const tasks = store.find('tasks', 'serviceId', service?.id ?? '')
  assert.equal(tasks.length, spec.Mode?.Replicated?.Replicas, 'each replica must have a task')
  assert.equal(new Set(tasks.map((task) => task.slot)).size, tasks.length, 'a slot is used twice')
  assert.ok(tasks.every(isAssigned), 'every task must be assigned')

  const isConstrained = spec.TaskTemplate.Placement?.Constraints !== undefined
  const eligible = nodes.filter((node) => !isConstrained || node.spec.Labels?.['disk'] === 'ssd')
  const tasksByNode = Map.groupBy(tasks, (task) => task.nodeId)
  const zones = Map.groupBy(eligible, (node) => (isConstrained ? node.spec.Labels?.['zone'] : ''))
  const zoneTotals = [...zones.values()].map((zone) => {
    const counts = zone.map((node) => tasksByNode.get(node.id)?.length ?? 0)
    assertEven(counts, 'nodes')
    return total(counts)
  })
  assertEven(zoneTotals, 'zones')
  assert.equal(total(zoneTotals), tasks.length, 'every task must be on an eligible node')
  return tasks
}

function total(counts: readonly number[]): number {
  return counts.reduce((sum, count) => sum + count, 0)
}

function assertEven(counts: readonly number[], subject: string): void {
  const [least, most] = [Math.min(...counts), Math.max(...counts)]
  assert.ok(most - least <= 1, `uneven spread: ${subject} have ${least} to ${most} tasks`)
}
