/** Events that make services compete for capacity, or split the leader's work into small passes. */
import * as fc from 'fast-check'
import { isPinned } from '../../store/specs/service-labels.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { createNetwork } from '../commands/network-commands.ts'
import { isJob } from '../orchestrator/service-mode.ts'
import type { FakeSwarm } from './fake-swarm.ts'

const KINDS = [
  'memory',
  'spread',
  'macvlan',
  'overlay',
  'job',
  'globalJob',
  'addNode',
  'removeNode',
] as const

export interface CapacityEvent {
  readonly type: 'capacity'
  /** `relax` removes the demands that could keep the services from converging. */
  readonly do: (typeof KINDS)[number] | 'smallPasses' | 'relax'
  readonly target: number
}

export const anyCapacityEvent: fc.Arbitrary<CapacityEvent> = fc.record({
  type: fc.constant('capacity'),
  do: fc.constantFrom('memory', 'memory', ...KINDS),
  target: fc.nat(20),
})

/** The macvlan network has addresses for only five tasks. */
const NETWORKS = {
  macvlan: {
    Driver: 'macvlan',
    Options: { parent: 'eth0' },
    IPAM: { Config: [{ Subnet: '192.168.7.0/29' }] },
  },
  overlay: { Driver: 'overlay' },
}

export async function applyCapacityEvent(swarm: FakeSwarm, event: CapacityEvent): Promise<void> {
  const { store } = swarm
  const nodes = store.list('nodes')
  switch (event.do) {
    case 'smallPasses':
      await swarm.depose()
      swarm.options.limits = {
        actions: 4 + (event.target % 3),
        nodes: 1,
        services: 2,
        slots: 3,
        rankedNodes: 2,
      }
      swarm.control.start()
      return
    case 'addNode':
      swarm.addNode(`n${store.index}`)
      return
    case 'removeNode': {
      // A pinned task would wait for the node forever.
      if (store.list('services').some(({ spec }) => isPinned(spec.Labels))) return
      const node = nodes.filter(({ id }) => id !== 'n0')[event.target % (nodes.length - 1)]
      if (node !== undefined) swarm.write([{ type: 'remove', table: 'nodes', id: node.id }])
      swarm.addNode(`n${store.index}`)
      return
    }
    case 'job':
    case 'globalJob':
      createJob(swarm, event)
      return
    case 'relax':
      relax(swarm)
      return
    default:
      changeTemplate(swarm, event)
  }
}

function createJob(swarm: FakeSwarm, event: CapacityEvent): void {
  const ReplicatedJob = { MaxConcurrent: 1 + (event.target % 4), TotalCompletions: 7 }
  const Mode = event.do === 'job' ? { ReplicatedJob } : { GlobalJob: {} }
  swarm.behaviours.set('job', 'complete')
  const TaskTemplate = { ContainerSpec: { Image: 'job' } }
  swarm.createService(serviceSpec(`j${swarm.store.index}`, 1, { Mode, TaskTemplate }))
}

function changeTemplate(swarm: FakeSwarm, { do: kind, target }: CapacityEvent): void {
  const services = swarm.store.list('services')
  const service = services[target % services.length]
  if (service === undefined) return
  if ((kind === 'macvlan' || kind === 'overlay') && !swarm.store.get('networks', kind)) {
    swarm.write(createNetwork(swarm.store, { id: kind, spec: { Name: kind, ...NETWORKS[kind] } }))
  }
  const change = (template: TaskSpec): Partial<TaskSpec> => {
    if (kind === 'macvlan' || kind === 'overlay') return { Networks: [{ Target: kind }] }
    const Preferences = [{ Spread: { SpreadDescriptor: 'node.labels.disk' } }]
    if (kind === 'spread') return { Placement: { ...template.Placement, Preferences } }
    const total = swarm.store.get('nodes', 'n0')?.description.resources.memoryBytes ?? 0
    const MemoryBytes = Math.floor(total / (1 + (target % 4)))
    return { Resources: { Reservations: { ...template.Resources?.Reservations, MemoryBytes } } }
  }
  swarm.updateService(service.id, (spec) => withTemplate(spec, change(spec.TaskTemplate)))
}

function relax(swarm: FakeSwarm): void {
  for (const { id, spec } of swarm.store.list('services')) {
    const { NanoCPUs = 0 } = spec.TaskTemplate.Resources?.Reservations ?? {}
    const relaxed = { Networks: [], Resources: { Reservations: { NanoCPUs } } }
    if (isJob(spec)) swarm.write([{ type: 'remove', table: 'services', id }])
    else swarm.updateService(id, (current) => withTemplate(current, relaxed))
  }
}

function withTemplate(spec: ServiceSpec, fields: Partial<TaskSpec>): ServiceSpec {
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ...fields } }
}
