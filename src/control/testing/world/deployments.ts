/** The services of a random world. The product's own validation decides which labels may meet. */
import * as fc from 'fast-check'
import { at } from '../../../base/assert.ts'
import { isSwarmError } from '../../../base/errors.ts'
import { newIdentifier } from '../../../base/identifiers.ts'
import type { ServiceSpec } from '../../../store/specs/spec.ts'
import { FIXTURE_TIME } from '../../../store/testing/fixtures.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import { createService, updateService } from '../../commands/commands.ts'
import type { FakeSwarm } from '../fake-swarm.ts'
import { volume, withImage, withTemplate } from '../specs.ts'

/** The labels of the main features. A service asks for half of them on average. */
const MAIN_LABELS = [
  ['skein.update.first=node.labels.skein.site==a', 'skein.update.first=node.id==n1'],
  ['skein.replicas-per-site=1', 'skein.replicas-per-site=1', 'skein.replicas-per-site=2'],
  ['skein.standby=5s', 'skein.standby=5s', 'skein.standby=on'],
  ['skein.volumes=move', 'skein.volumes=move', 'skein.volumes=pin'],
  // One lease ends before a lost node is marked down, and the others afterwards.
  ['single:5s', 'single:15s', 'single:25s', 'stop:5s'].map((value) => `skein.partition=${value}`),
]

const OTHER_LABELS = [
  'skein.volumes.copy=*/20 * * * * *',
  'skein.volumes.failover-delay=20s',
  'skein.volumes.max-copy-age=1m',
  'skein.schedule.after=db',
  'skein.update.wait=6s',
  'skein.download-first=off',
  'skein.rebalance=on',
]

/** The labels that affect the planner. */
export const LABELS = [...MAIN_LABELS.flat(), ...OTHER_LABELS]

/** The order is random too, because it decides which of two conflicting labels is left out. */
const anyLabels = fc
  .tuple(
    fc.shuffledSubarray([...MAIN_LABELS.keys()]),
    fc.tuple(...MAIN_LABELS.map((values) => fc.constantFrom(...values))),
    fc.subarray(OTHER_LABELS, { maxLength: 3 }),
  )
  .map(([order, main, others]) => [...order.map((index) => at(main, index)), ...others])

const GIB = 1024 ** 3

/** A node has 4 CPUs and 4 GiB. */
export const RESERVATIONS = {
  processors: { NanoCPUs: 3e9 },
  'all memory': { MemoryBytes: 4 * GIB },
  'half the memory': { MemoryBytes: 2 * GIB },
  'a quarter of the memory': { MemoryBytes: GIB },
}

/** Creates a service, or replaces the spec of the one with that name. */
export interface Deployment {
  readonly name: string
  readonly mode?: 'replicated' | 'global' | 'job' | 'global job'
  /** A job's number of completions. The default is 1. */
  readonly replicas?: number
  /** Each is `KEY=VALUE`. A label is left out if the swarm refuses it after the earlier ones. */
  readonly labels?: readonly string[]
  readonly volume?: string | undefined
  readonly order?: 'stop-first' | 'start-first'
  readonly parallelism?: number
  readonly onFailure?: 'continue' | 'pause' | 'rollback'
  readonly port?: number
  readonly maxPerNode?: number
  readonly reserves?: keyof typeof RESERVATIONS | 'host port' | undefined
  /** A node that its constraints exclude, in addition to those with `disk=hdd`. */
  readonly avoids?: string | undefined
  /** False sets the restart condition `none`. */
  readonly isRestarted?: false
  /** Whether its tasks ask for {@link DEVICE}, and never get it ready. */
  readonly awaitsDevice?: true
  /** Whether it is created on hold, as from a backup. */
  readonly isRestored?: true
}

export const DEVICE = '/dev/gps'

const SLOT_VOLUME = 'c-{{.Task.Slot}}'

const COMMON = {
  name: fc.constantFrom('db', 'app', 'web', 'dump'),
  order: fc.constantFrom('stop-first', 'stop-first', 'start-first'),
  port: fc.constantFrom(0, 0, 0, 0, 0, 0, 8080),
  maxPerNode: fc.constantFrom(0, 0, 0, 1, 2),
  reserves: fc.constantFrom(undefined, undefined, undefined, undefined, 'processors', 'host port'),
}

/** A service that every format supports, and whose update never pauses. */
export const anyPlainDeployment: fc.Arbitrary<Deployment> = fc.record({
  ...COMMON,
  mode: fc.constantFrom('replicated', 'replicated', 'global'),
  replicas: fc.nat(8),
})

const ANY_SERVICE = {
  ...COMMON,
  labels: anyLabels,
  parallelism: fc.constantFrom(1, 1, 2),
  onFailure: fc.constantFrom('continue', 'pause', 'pause', 'rollback'),
  avoids: fc.constantFrom(undefined, undefined, undefined, undefined, 'n1', 'n2'),
}

/** Most services with one task share the volume `a`, so that they become partners. */
const anyDatabase = fc.record({
  ...ANY_SERVICE,
  mode: fc.constantFrom('replicated', 'replicated', 'job'),
  volume: fc.constantFrom('a', 'a', 'a', 'b', SLOT_VOLUME),
})

const anyOtherService = fc.record({
  ...ANY_SERVICE,
  mode: fc.constantFrom(
    ...Array<'replicated'>(7).fill('replicated'),
    'global',
    'job',
    'global job',
  ),
  replicas: fc.constantFrom(1, 0, 2, 2, 3, 3, 5, 7),
  volume: fc.constantFrom(undefined, undefined, undefined, SLOT_VOLUME, 'a'),
})

/** Only a service with neither data nor standbys can be rebalanced. */
const anyRebalanced = fc.record({
  ...ANY_SERVICE,
  labels: anyLabels.map((all) => [
    ...all.filter((l) => !l.includes('standby')),
    'skein.rebalance=on',
  ]),
  replicas: fc.integer({ min: 4, max: 8 }),
})

export const anyDeployment: fc.Arbitrary<Deployment> = fc.oneof(
  { weight: 5, arbitrary: anyDatabase },
  { weight: 4, arbitrary: anyOtherService },
  { weight: 1, arbitrary: anyRebalanced },
)

/** A database, and a job or service that asks for the same volume and the same labels. */
const anyPartners = fc
  .tuple(anyLabels, fc.constantFrom('job', 'job', 'replicated'))
  .map(([labels, mode]): Deployment[] => [
    { name: 'db', labels, volume: 'd' },
    { name: 'dump', labels, volume: 'd', mode },
  ])

/** The services with which a world begins. */
export const anyStack: fc.Arbitrary<Deployment[]> = fc
  .tuple(
    fc.oneof(anyPartners, fc.constant([])),
    fc.array(anyDeployment, { minLength: 1, maxLength: 4, size: 'max' }),
  )
  .map((parts) =>
    parts.flat().filter((each, _, all) => each === all.find(({ name }) => name === each.name)),
  )

/** Returns the actions of a user's command, or none if the swarm refuses it. */
export function unlessRefused(command: () => Action[]): Action[] {
  try {
    return command()
  } catch (error) {
    const rejections = ['INVALID_ARGUMENT', 'FAILED_PRECONDITION', 'UNIMPLEMENTED'] as const
    if (rejections.some((code) => isSwarmError(error, code))) return []
    throw error
  }
}

/** Carries out a user's command. Returns false if it is refused or has nothing to do. */
export function maybeWrite(swarm: FakeSwarm, command: () => Action[]): boolean {
  const actions = unlessRefused(command)
  if (actions.length > 0) swarm.write(actions)
  return actions.length > 0
}

/** Returns the actions that create or update the service with the spec's name. */
export function specActions({ store, random }: FakeSwarm, spec: ServiceSpec): Action[] {
  const [service] = store.find('services', 'name', spec.Name)
  if (service !== undefined) {
    const { id, specVersion: version } = service
    return updateService(store, { id, version, spec, at: FIXTURE_TIME })
  }
  // The ports are not checked, as if another request had raced with this one.
  const { EndpointSpec = {}, ...unpublished } = spec
  return createService(store, { id: newIdentifier(random), spec: unpublished }).map((action) => {
    if (action.type !== 'create' || action.table !== 'services') return action
    return {
      ...action,
      object: { ...action.object, spec: { ...action.object.spec, EndpointSpec } },
    }
  })
}

export function withLabel(spec: ServiceSpec, label: string): ServiceSpec {
  const [key = '', ...value] = label.split('=')
  return { ...spec, Labels: { ...spec.Labels, [key]: value.join('=') } }
}

export function deploy(swarm: FakeSwarm, deployment: Deployment): void {
  const [service] = swarm.store.find('services', 'name', deployment.name)
  const { Image = 'web:1' } = service?.spec.TaskTemplate.ContainerSpec ?? {}
  let spec = specOf(deployment, Image)
  if (deployment.awaitsDevice) spec = withDevice(swarm, spec)
  for (const label of deployment.labels ?? []) {
    const labelled = withLabel(spec, label)
    if (unlessRefused(() => specActions(swarm, labelled)).length > 0) spec = labelled
  }
  const held = (action: Action): Action =>
    deployment.isRestored && action.type === 'create' && action.table === 'services'
      ? { ...action, object: { ...action.object, awaitedVolumes: [] } }
      : action
  maybeWrite(swarm, () => specActions(swarm, spec).map(held))
}

function withDevice(swarm: FakeSwarm, spec: ServiceSpec): ServiceSpec {
  swarm.behaviours.set('gps:1', 'wait')
  const devices = [{ source: DEVICE, target: DEVICE, access: 'rwm' }]
  return withTemplate(withImage(spec, 'gps:1'), { RunOptions: { devices } })
}

function specOf(deployment: Deployment, Image: string): ServiceSpec {
  const { name, reserves, avoids, port = 0, maxPerNode = 0 } = deployment
  const hostPort = { TargetPort: 81, PublishedPort: 9000, PublishMode: 'host' } as const
  const isReserving = reserves !== undefined && reserves !== 'host port'
  const Constraints = ['node.labels.disk!=hdd', ...(avoids ? [`node.id!=${avoids}`] : [])]
  return {
    Name: name,
    ...modeOf(deployment),
    EndpointSpec: {
      Ports: [
        { TargetPort: 80, PublishedPort: port },
        ...(reserves === 'host port' ? [hostPort] : []),
      ],
    },
    TaskTemplate: {
      ContainerSpec: { Image, ...(deployment.volume && { Mounts: [volume(deployment.volume)] }) },
      Placement: { Constraints, MaxReplicas: maxPerNode },
      ...(deployment.isRestarted === false && { RestartPolicy: { Condition: 'none' } }),
      ...(isReserving && { Resources: { Reservations: RESERVATIONS[reserves] } }),
    },
  }
}

function modeOf(deployment: Deployment): Pick<ServiceSpec, 'Mode' | 'UpdateConfig'> {
  const { mode, replicas = 1, parallelism = 1 } = deployment
  const ReplicatedJob = { MaxConcurrent: parallelism, TotalCompletions: replicas || 1 }
  if (mode === 'job') return { Mode: { ReplicatedJob } }
  if (mode === 'global job') return { Mode: { GlobalJob: {} } }
  const { order: Order = 'stop-first', onFailure: FailureAction = 'continue' } = deployment
  return {
    Mode: mode === 'global' ? { Global: {} } : { Replicated: { Replicas: replicas } },
    UpdateConfig: { Parallelism: parallelism, Monitor: 100e6, Order, FailureAction },
  }
}
