/** A small orchestrator for API tests, in which every task runs immediately. */
import { systemClock, wallTimeText } from '../../base/clock.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import type { Store } from '../../store/store.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'

/** The swarm that it orchestrates. */
interface Swarm {
  readonly store: Store
  readonly random: Random
  readonly proposer: Proposer
  status(): { readonly nodeId: string }
}

/** Creates a service's desired tasks, already running, whenever the service changes. */
export function startSimpleOrchestrator(swarm: Swarm): () => void {
  return swarm.store.onCommit((commit) => {
    if (commit.type !== 'changes') return
    for (const change of commit.changes) {
      if (change.table !== 'services') continue
      const { after } = change
      queueMicrotask(() => {
        void swarm.proposer.propose(taskActions(swarm, change.id, after))
      })
    }
  })
}

function taskActions(swarm: Swarm, serviceId: string, service?: Service): Action[] {
  const present = swarm.store.find('tasks', 'serviceId', serviceId)
  const desired = service?.spec.Mode?.Replicated?.Replicas ?? 0
  const surplus = present.filter((task) => task.slot > desired)
  const slots = new Set(present.map((task) => task.slot))
  const missing = Array.from({ length: desired }, (_, index) => index + 1).filter(
    (slot) => !slots.has(slot),
  )
  return [
    ...allocationActions(service),
    ...surplus.map((task) => ({ type: 'remove', table: 'tasks', id: task.id }) as const),
    ...(service === undefined ? [] : missing.map((slot) => newTask(swarm, service, slot))),
  ]
}

/** Stands in for the allocator by publishing the ports as requested. */
function allocationActions(service?: Service): Action[] {
  const ports = service?.spec.EndpointSpec?.Ports ?? []
  if (service === undefined || service.endpoint?.allocatedFor === service.specVersion) return []
  if (ports.length === 0 && (service.endpoint?.ports ?? []).length === 0) return []
  const { meta, ...draft } = service
  const allocated = ports.map((port) => ({
    protocol: port.Protocol ?? 'tcp',
    targetPort: port.TargetPort,
    publishedPort: port.PublishedPort ?? 30_000,
    publishMode: port.PublishMode ?? 'ingress',
  }))
  const endpoint = { ports: allocated, allocatedFor: service.specVersion }
  const object = { ...draft, endpoint }
  return [{ type: 'update', table: 'services', object, version: meta.version }]
}

function newTask(swarm: Swarm, service: Service, slot: number): Action {
  const unschedulable = (service.spec.TaskTemplate.Placement?.Constraints ?? []).length > 0
  const object: Omit<Task, 'meta'> = {
    id: newIdentifier(swarm.random),
    serviceId: service.id,
    slot,
    nodeId: unschedulable ? '' : swarm.status().nodeId,
    spec: service.spec.TaskTemplate,
    specVersion: service.specVersion,
    serviceName: service.spec.Name,
    desiredState: 'running',
    status: {
      state: unschedulable ? 'pending' : 'running',
      timestamp: wallTimeText(systemClock.wallMs()),
      message: unschedulable ? 'pending task scheduling' : 'started',
      ...(unschedulable
        ? { err: 'no suitable node (scheduling constraints not satisfied on 1 node)' }
        : { container: { id: 'c'.repeat(64), pid: 42 } }),
    },
    ports: [],
    attempt: 0,
  }
  return { type: 'create', table: 'tasks', object }
}
