/** The events of random worlds that put partition contracts to the test. */
import * as fc from 'fast-check'
import { newIdentifier } from '../../base/identifiers.ts'
import { PARTITION_LABEL } from '../../store/specs/partition-contract.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { FakeSwarm } from './fake-swarm.ts'

export interface PartitionEvent {
  readonly type: 'partition'
  /** Selects the service and the task, and scales the event's duration. */
  readonly target: number
  readonly do: (typeof CONTRACTS)[number] | keyof typeof FAULTS
}

/** One lease ends before a lost node is marked down, and the others afterwards. */
const CONTRACTS = ['single:5s', 'single:15s', 'single:25s', 'stop:5s', 'keep'] as const

interface Target {
  readonly service: Service
  /** One of the service's running tasks. */
  readonly task: Task | undefined
  readonly scale: number
}

const FAULTS = {
  async 'cut off a holder'(swarm, { task, scale }) {
    if (task !== undefined && task.nodeId !== 'n0') swarm.unreachable.add(task.nodeId)
    await swarm.settle(scale * 700)
  },
  'crash a holder'(swarm, { task }) {
    if (task !== undefined && !swarm.unreachable.has(task.nodeId)) swarm.crashTask(task)
  },
  'recreate a service'(swarm, { service }) {
    const object = { id: newIdentifier(swarm.random), spec: service.spec, specVersion: 0 }
    swarm.write([{ type: 'remove', table: 'services', id: service.id }])
    swarm.write([{ type: 'create', table: 'services', object }])
  },
  'remove lost nodes'(swarm) {
    for (const { id } of swarm.store.list('nodes')) {
      if (swarm.unreachable.has(id)) swarm.write([{ type: 'remove', table: 'nodes', id }])
    }
  },
  async 'lose quorum'(swarm, { scale }) {
    await swarm.depose()
    await swarm.settle(scale * 400)
    swarm.control.start()
  },
  'delay requests'(swarm, { scale }) {
    swarm.holders.delayMaxMs = 1 + scale * 100
  },
} satisfies Record<string, (swarm: FakeSwarm, target: Target) => Promise<void> | void>

export const anyPartitionEvent: fc.Arbitrary<PartitionEvent> = fc.record({
  type: fc.constant('partition' as const),
  target: fc.noBias(fc.nat(20)),
  do: fc.oneof(
    fc.constantFrom(...CONTRACTS),
    fc.constant('cut off a holder' as const),
    fc.constantFrom('crash a holder', 'recreate a service', 'remove lost nodes'),
    fc.constantFrom('lose quorum', 'delay requests'),
  ),
})

export async function applyPartitionEvent(swarm: FakeSwarm, event: PartitionEvent): Promise<void> {
  const services = swarm.store.list('services')
  const service = services[event.target % services.length]
  if (service === undefined) return
  if (isFault(event.do)) {
    const running = swarm.running(service.id)
    const task = running[event.target % running.length]
    await FAULTS[event.do](swarm, { service, task, scale: event.target })
  } else if (service.spec.Mode?.Global === undefined) {
    swarm.updateService(service.id, (spec) => withContract(spec, event.do))
  }
}

function isFault(name: string): name is keyof typeof FAULTS {
  return name in FAULTS
}

/** Returns `spec` with this value of the label, and with an update order that allows it. */
export function withContract(spec: ServiceSpec, value: string): ServiceSpec {
  const UpdateConfig = { ...spec.UpdateConfig, Order: 'stop-first' } as const
  return { ...spec, Labels: { ...spec.Labels, [PARTITION_LABEL]: value }, UpdateConfig }
}
