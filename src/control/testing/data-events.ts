/** The events of random worlds in which services and a job share, lose and find their volumes. */
import * as fc from 'fast-check'
import { isSwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { runJob } from '../commands/job-commands.ts'
import { isJob } from '../orchestrator/service-mode.ts'
import { acceptMoves, chooseVolumes } from '../volumes/volume-choices.ts'
import type { DataOracle } from './data-oracle.ts'
import type { FakeDisks } from './fake-disks.ts'
import type { FakeSwarm } from './fake-swarm.ts'
import { withContract } from './partition-events.ts'
import { volume, withImage, withMounts, withTemplate } from './specs.ts'
import { DATA_LABELS, applyEvent } from './world-events.ts'

export interface DataWorld {
  readonly swarm: FakeSwarm
  readonly disks: FakeDisks
  readonly oracle: DataOracle
}

const NAMES = ['db', 'app', 'dump'] as const

/** Creates or updates a service. `dump` is a job. */
export interface Deployment {
  readonly type: 'deploy'
  readonly name: (typeof NAMES)[number]
  readonly source: 'a' | 'b' | 'c-{{.Task.Slot}}'
  readonly data: keyof typeof DATA_LABELS
  readonly replicas: number
  readonly isSingle: boolean
  /** A node that a new service's constraint excludes. */
  readonly avoids?: string
}

export type DataEvent =
  | Deployment
  | { readonly type: keyof typeof ON_SERVICE; readonly name: Deployment['name'] }
  /** The target selects one of the workers, preferring those that run a task. */
  | { readonly type: keyof typeof ON_NODE; readonly target: number }
  | { readonly type: 'leader' | 'rejectPlan' | 'loseResponse' }
  | { readonly type: 'wait'; readonly durationMs: number }

const ON_SERVICE = {
  update({ swarm }, { id }) {
    swarm.updateService(id, (spec) => withImage(spec, `web:${swarm.store.index}`))
  },
  rollback({ swarm }, { id, previousSpec }) {
    if (previousSpec !== undefined) swarm.updateService(id, (spec) => spec, true)
  },
  remove({ swarm, oracle }, service) {
    oracle.onNoticesCleared()
    swarm.write([{ type: 'remove', table: 'services', id: service.id }])
  },
  recreate({ swarm, oracle }, { id, spec }) {
    oracle.onNoticesCleared()
    swarm.write([{ type: 'remove', table: 'services', id }])
    swarm.createService(spec)
  },
  /** A job's task completes, and any other fails. */
  end({ swarm }, { id, spec }) {
    for (const task of swarm.running(id).filter(({ nodeId }) => !swarm.unreachable.has(nodeId)))
      swarm.endTask(task, isJob(spec) ? 'complete' : 'failed')
  },
  run({ swarm }, service) {
    if (isJob(service.spec)) swarm.write(runJob(swarm.store, service, { nowMs: 0, replace: true }))
  },
  accept({ swarm, oracle }, { id }) {
    oracle.onNoticesCleared()
    const actions = acceptMoves(swarm.store, id)
    if (actions.length > 0) swarm.write(actions)
  },
  'start empty': (world, service) => void maybeChoose(world, service, {}),
} satisfies Record<string, (world: DataWorld, service: Service) => void>

const ON_NODE = {
  drain: ({ swarm }, id) => swarm.setAvailability(id, 'drain'),
  cut: ({ swarm }, id) => void swarm.unreachable.add(id),
  heal({ swarm }) {
    swarm.unreachable.clear()
    for (const { id } of swarm.store.list('nodes')) swarm.setAvailability(id, 'active')
  },
  'replace disk'({ swarm, disks, oracle }, id) {
    oracle.hasLostDisk = true
    disks.contents.swapDisk(id)
    swarm.unreachable.delete(id)
    for (const task of swarm.store.find('tasks', 'nodeId', id)) {
      if (['starting', 'running'].includes(task.status.state)) swarm.endTask(task, 'failed')
    }
  },
  rejoin({ swarm, disks }, id) {
    const nextId = `n${swarm.store.index}`
    const { description } = swarm.store.get('nodes', id) ?? {}
    for (const task of swarm.store.find('tasks', 'nodeId', id)) swarm.holders.release(task)
    swarm.write([{ type: 'remove', table: 'nodes', id }])
    swarm.unreachable.delete(id)
    swarm.addNode(nextId, description && { description })
    disks.contents.swapDisk(id, nextId)
  },
} satisfies Record<string, (world: DataWorld, nodeId: string) => void>

const anyName = fc.constantFrom(...NAMES)

export const anyDeployment: fc.Arbitrary<Deployment> = fc.record({
  type: fc.constant('deploy' as const),
  name: anyName,
  source: fc.constantFrom('a', 'a', 'a', 'b', 'c-{{.Task.Slot}}'),
  data: fc.constantFrom(...keysOf(DATA_LABELS), 'moved and copied'),
  replicas: fc.constantFrom(1, 1, 1, 1, 0, 2),
  isSingle: fc.constantFrom(false, false, true),
  avoids: fc.constantFrom('', '', '', 'n1', 'n2'),
})

const anyWait = fc.record({
  type: fc.constant('wait' as const),
  durationMs: fc.constantFrom(30, 100, 400, 12_000, 12_000, 75_000),
})

const anyNodeEvent = fc.record({ type: fc.constantFrom(...keysOf(ON_NODE)), target: fc.nat(5) })

export const anyDataEvent: fc.Arbitrary<DataEvent> = fc.oneof(
  { weight: 2, arbitrary: anyDeployment },
  {
    weight: 4,
    arbitrary: fc.record({ type: fc.constantFrom(...keysOf(ON_SERVICE)), name: anyName }),
  },
  { weight: 5, arbitrary: anyNodeEvent },
  {
    weight: 1,
    arbitrary: fc.record({ type: fc.constantFrom('leader', 'rejectPlan', 'loseResponse') }),
  },
  { weight: 5, arbitrary: anyWait },
)

function keysOf<T extends object>(object: T): (keyof T)[] {
  return Object.keys(object) as (keyof T)[]
}

export async function applyDataEvent(world: DataWorld, event: DataEvent): Promise<void> {
  const { swarm } = world
  if (event.type === 'deploy') deploy(swarm, event)
  else if (event.type === 'wait') await wait(swarm, event.durationMs)
  else if ('name' in event) {
    const [service] = swarm.store.find('services', 'name', event.name)
    if (service !== undefined) ON_SERVICE[event.type](world, service)
  } else if ('target' in event) ON_NODE[event.type](world, pickWorker(swarm, event.target))
  else await applyEvent(swarm, event)
}

/** Takes larger steps during a long wait, in which little happens. */
export function wait(swarm: FakeSwarm, durationMs: number): Promise<void> {
  return swarm.settle(durationMs, durationMs > 1_000 ? 250 : 10)
}

function pickWorker({ store }: FakeSwarm, target: number): string {
  const busy = store
    .list('tasks')
    .flatMap(({ status, nodeId }) => (status.state === 'running' ? nodeId : []))
  const workers = store.list('nodes').flatMap(({ id }) => (id === 'n0' ? [] : id))
  const nodeIds = [...busy.filter((id) => workers.includes(id)), ...workers]
  return nodeIds[target % nodeIds.length] ?? ''
}

function deploy(swarm: FakeSwarm, deployment: Deployment): void {
  const { name, source, data, replicas, isSingle, avoids } = deployment
  const mode = name === 'dump' && {
    Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } },
  }
  const UpdateConfig = { Parallelism: 1, Monitor: 100e6, FailureAction: 'continue' } as const
  const fields = { Labels: DATA_LABELS[data], ...(mode || { UpdateConfig }) }
  const [service] = swarm.store.find('services', 'name', name)
  const { Placement = { Constraints: avoids ? [`node.id!=${avoids}`] : [] } } =
    service?.spec.TaskTemplate ?? {}
  const placed = withTemplate(serviceSpec(name, replicas, fields), { Placement })
  const plain: ServiceSpec = withMounts(placed, volume(source))
  const spec = isSingle && !mode ? withContract(plain, 'single:15s') : plain
  if (service === undefined) swarm.createService(spec)
  else swarm.updateService(service.id, () => spec)
}

/** Makes an operator's choice, and returns false if it is refused. */
export function maybeChoose(
  { swarm, oracle }: DataWorld,
  service: Service,
  { nodeId = '', slots = [] }: { readonly nodeId?: string; readonly slots?: readonly number[] },
): boolean {
  const { store, random } = swarm
  const ids = new Map<string, string>()
  const newVolumeId = (key: string): string => {
    if (!ids.has(key)) ids.set(key, newIdentifier(random))
    return ids.get(key) ?? ''
  }
  try {
    swarm.write(
      chooseVolumes(store, service, { slots, node: store.get('nodes', nodeId), newVolumeId }),
    )
  } catch (error) {
    if (isSwarmError(error, 'FAILED_PRECONDITION')) return false
    throw error
  }
  oracle.onChoice()
  return true
}
