/** The requests and faults from which random worlds are built. */
import * as fc from 'fast-check'
import { at } from '../../../base/assert.ts'
import { SwarmError } from '../../../base/errors.ts'
import { newIdentifier } from '../../../base/identifiers.ts'
import { setMember } from '../../../base/set-member.ts'
import { siteOf } from '../../../store/specs/node-labels.ts'
import { withReplicas } from '../../../store/specs/replicas.ts'
import { PER_SITE_LABEL } from '../../../store/specs/site-replicas.ts'
import type { ServiceSpec, TaskSpec } from '../../../store/specs/spec.ts'
import type { Service } from '../../../store/tables/services.ts'
import { slotKey, type Task } from '../../../store/tables/tasks.ts'
import { FIXTURE_TIME } from '../../../store/testing/fixtures.ts'
import { promoteService } from '../../commands/canary-commands.ts'
import { removeNode, removeService, updateService } from '../../commands/commands.ts'
import { runJob } from '../../commands/job-commands.ts'
import { createNetwork } from '../../commands/network-commands.ts'
import { cancelRebalance, requestRebalance } from '../../commands/rebalance-commands.ts'
import { isJob, serviceMode } from '../../model/service-mode.ts'
import { acceptNotices, chooseVolumes } from '../../volumes/volume-choices.ts'
import { byAge, shouldRun } from '../../model/task-state.ts'
import { withImage, withTemplate } from '../specs.ts'
import {
  DEVICE,
  LABELS,
  RESERVATIONS,
  deploy,
  maybeWrite,
  specActions,
  withLabel,
} from './deployments.ts'
import type { Deployment } from './deployments.ts'
import { LEADER, type World } from './world.ts'

/** `variant` chooses among the forms of an event. The first form is the plainest. */
type Effect<Target> = (world: World, target: Target, variant: number) => unknown

/** The macvlan network has addresses for only five tasks. */
const NETWORKS = [
  { Name: 'overlay', Driver: 'overlay' },
  {
    Name: 'macvlan',
    Driver: 'macvlan',
    Options: { parent: 'eth0' },
    IPAM: { Config: [{ Subnet: '192.168.7.0/29' }] },
  },
]

const ON_SERVICE = {
  /** A job's tasks run until they are killed, unless their image completes. */
  update(world, service, variant) {
    const image = `web:v${world.swarm.store.index}`
    if (isJob(service.spec) && variant % 2 === 1) world.swarm.behaviours.set(image, 'complete')
    change(world, withImage(service.spec, image))
  },
  'update badly'(world, { spec }, variant) {
    const image = `web:v${world.swarm.store.index}`
    world.swarm.behaviours.set(image, pick(['fail', 'reject', 'wait'] as const, variant))
    change(world, withImage(spec, image))
  },
  rollback({ swarm }, { id, spec, specVersion: version }) {
    const request = { id, version, spec, rollback: true, at: FIXTURE_TIME }
    maybeWrite(swarm, () => updateService(swarm.store, request))
  },
  promote({ swarm }, service) {
    const request = { force: true, isReachable: () => true, at: FIXTURE_TIME }
    maybeWrite(swarm, () => promoteService(swarm.store, service, request))
  },
  scale(world, { spec }, variant) {
    const count = spec.TaskTemplate.ContainerSpec.Mounts === undefined ? variant % 11 : variant % 3
    if (spec.Labels?.[PER_SITE_LABEL])
      change(world, withLabel(spec, `${PER_SITE_LABEL}=${count % 3}`))
    else if (serviceMode(spec) === 'replicated') change(world, withReplicas(spec, count))
  },
  label: (world, { spec }, variant) => change(world, withLabel(spec, pick(LABELS, variant))),
  unlabel(world, { spec }, variant) {
    const labels = Object.entries(spec.Labels ?? {})
    const Labels = Object.fromEntries(labels.toSpliced(variant % labels.length, 1))
    change(world, { ...spec, Labels })
  },
  reserve(world, service, variant) {
    const Reservations = pick(Object.values(RESERVATIONS), variant)
    changeTemplate(world, service, { Resources: { Reservations } })
  },
  spread(world, service) {
    const Preferences = [{ Spread: { SpreadDescriptor: 'node.labels.disk' } }]
    const Placement = { ...service.spec.TaskTemplate.Placement, Preferences }
    changeTemplate(world, service, { Placement })
  },
  connect(world, service, variant) {
    const { store } = world.swarm
    const spec = pick(NETWORKS, variant)
    if (store.get('networks', spec.Name) === undefined)
      maybeWrite(world.swarm, () => createNetwork(store, { id: spec.Name, spec }))
    if (store.get('networks', spec.Name) !== undefined)
      changeTemplate(world, service, { Networks: [{ Target: spec.Name }] })
  },
  remove(world, { id }) {
    world.onOperator?.('dismiss')
    world.swarm.write(removeService(world.swarm.store, id))
  },
  recreate(world, { id, spec }) {
    world.onOperator?.('dismiss')
    world.swarm.write(removeService(world.swarm.store, id))
    change(world, spec)
  },
  /** A job's task completes, and any other fails. */
  kill: onTask((world, task) => {
    world.node(task.nodeId).endTask(task, task.jobIteration === undefined ? 'failed' : 'complete')
  }),
  /** The node restarts the task in the same report, and under the same lease. */
  crash: onTask((world, task) => world.node(task.nodeId).restartTask(task, 'failed')),
  'run job'({ swarm }, service) {
    const options = { nowMs: 0, replace: true }
    if (isJob(service.spec)) maybeWrite(swarm, () => runJob(swarm.store, service, options))
  },
  rebalance: ({ swarm }, service) => maybeWrite(swarm, () => requestRebalance(service, 'now')),
  'cancel rebalance': ({ swarm }, service) => maybeWrite(swarm, () => cancelRebalance(service)),
  'accept volumes'(world, { id }) {
    world.onOperator?.('dismiss')
    maybeWrite(world.swarm, () => acceptNotices(world.swarm.store, id))
  },
  'start empty': (world, service) => maybeChoose(world, service, { nodeId: '', slots: [] }),
} satisfies Record<string, Effect<Service>>

const ON_NODE = {
  drain: ({ swarm }, id) => swarm.setAvailability(id, 'drain'),
  pause: ({ swarm }, id) => swarm.setAvailability(id, 'pause'),
  activate: ({ swarm }, id) => swarm.setAvailability(id, 'active'),
  /** Every service's constraints exclude a node with `disk=hdd`. */
  exclude: (world, id) => world.setDisk(id, 'hdd'),
  include: (world, id) => world.setDisk(id, 'ssd'),
  'change site': (world, id, variant) => world.setSite(id, pick(['b', 'a', 'd', '-'], variant)),
  'unplug device': (world, id) => setDevices(world, id, []),
  'stop restarting': ({ swarm }, id) => swarm.withoutRestarts.add(id),
  break: (world, id, variant) => (world.node(id).defect = pick(['reject', 'fail'], variant)),
} satisfies Record<string, Effect<string>>

/** The events that spare the leader's node. */
const ON_WORKER = {
  'cut off': ({ offline }, id) => offline.add(id),
  'cut uplink'({ swarm: { store }, offline }, id) {
    const site = siteOf(store.get('nodes', id))
    for (const node of store.list('nodes'))
      if (node.id !== LEADER && siteOf(node) === site) offline.add(node.id)
  },
  unplug: ({ unplugged }, id) => setMember(unplugged, id, !unplugged.has(id)),
  split: ({ split }, id) => setMember(split, id, !split.has(id)),
  'power off': (world, id) => world.powerOff(id),
  repair: (world, id) => repair(world, id),
  'replace disk'(world, id) {
    world.node(id).endTasks('failed')
    world.disks.contents.swapDisk(id)
    repair(world, id)
  },
  /** A node that is cut off does not hear of its removal, and keeps running its tasks. */
  leave(world, id) {
    const { swarm } = world
    if (swarm.unreachable.has(id)) swarm.write(removeNode(swarm.store, { id, force: true }))
    else world.remove(id)
  },
  /** The machine joins again with a new ID and its old disk. */
  rejoin(world, id) {
    const { swarm } = world
    const site = siteOf(swarm.store.get('nodes', id)) || '-'
    world.remove(id)
    world.disks.contents.swapDisk(id, world.join(site))
  },
} satisfies Record<string, Effect<string>>

const ON_SWARM = {
  join: (world, variant) => world.join(pick(['a', 'b', 'e', '-'], variant)),
  /** Takes the power from a pair's primary, after both nodes have had time to meet. */
  async 'swap power'(world, variant) {
    for (const id of world.swarm.poweredOff) world.powerOn(id)
    await world.wait(5_000)
    const nodeId = choose(primaries(world), variant)
    if (nodeId !== undefined) world.powerOff(nodeId)
  },
  /** Separates a pair for long enough that both of its nodes run the task. */
  async 'split pair'(world, variant) {
    const nodeId = choose(primaries(world), variant)
    if (nodeId === undefined) return
    world.split.add(nodeId)
    await world.wait(7_000)
  },
  heal(world) {
    for (const { id } of world.swarm.store.list('nodes')) {
      repair(world, id)
      world.swarm.setAvailability(id, 'active')
    }
  },
  'plug devices in'(world) {
    for (const id of world.nodes.keys()) setDevices(world, id, [DEVICE])
  },
  election: (world) => interruptLeader(world, 0),
  'lose quorum': (world, variant) => interruptLeader(world, variant * 250),
  'restart leader': ({ swarm }) => swarm.restartLeader(),
  'reject plan': ({ swarm }) => swarm.rejections.push(new SwarmError('OUT_OF_SEQUENCE', 'late')),
  'lose response': ({ swarm }) => (swarm.lostResponses += 1),
  'delay leases': ({ swarm }, variant) => (swarm.holders.delayMaxMs = 1 + variant * 60),
  'shrink passes'(world, variant) {
    const actions = 4 + (variant % 3)
    world.swarm.options.limits = { actions, nodes: 1, services: 2, slots: 3, rankedNodes: 2 }
    return interruptLeader(world, 0)
  },
} satisfies Record<string, (world: World, variant: number) => unknown>

type Targeted = keyof typeof ON_SERVICE | keyof typeof ON_NODE | keyof typeof ON_WORKER

/**
 * A target is the name of a service, the ID of a node, or a number that picks one. In an event of a
 * node, a service's name stands for the node of its oldest task that should run.
 */
export type Event =
  | readonly [type: 'deploy', deployment: Deployment]
  | readonly [type: 'wait', durationMs: number]
  | readonly [type: Targeted, target: string | number, variant?: number]
  | readonly [type: keyof typeof ON_SWARM, variant?: number]

export type EventType = Exclude<Event[0], 'deploy' | 'wait'>

export const EVENT_TYPES = [ON_SERVICE, ON_NODE, ON_WORKER, ON_SWARM].flatMap(
  (table) => Object.keys(table) as EventType[],
)

export function anyEventOf(types: readonly EventType[]): fc.Arbitrary<Event> {
  const choices = fc.tuple(fc.constantFrom(...types), fc.nat(23), fc.nat(LABELS.length - 1))
  return choices.map(([type, target, variant]) =>
    isIn(ON_SWARM, type) ? [type, variant] : [type, target, variant],
  )
}

export async function applyEvent(world: World, event: Event): Promise<void> {
  if (event[0] === 'wait') return world.wait(event[1])
  const notify = (subject?: string): void => {
    for (const listener of world.afterEachEvent) listener(event[0], subject)
  }
  if (event[0] === 'deploy') {
    deploy(world.swarm, event[1])
    return notify(event[1].name)
  }
  const { store } = world.swarm
  const [type, target = 0, variant = 0] = event
  if (isIn(ON_SWARM, type)) {
    await ON_SWARM[type](world, Number(target))
    notify()
  } else if (isIn(ON_SERVICE, type)) {
    const names = store.list('services').map(({ spec }) => spec.Name)
    const [service] = store.find('services', 'name', choose(names.toSorted(), target) ?? '')
    if (service === undefined) return
    ON_SERVICE[type](world, service, variant)
    notify(service.spec.Name)
  } else {
    const nodeId = choose(targetNodes(world, type), nodeOf(world, target) ?? target)
    if (nodeId === undefined) return
    const effect: Effect<string> = isIn(ON_NODE, type) ? ON_NODE[type] : ON_WORKER[type]
    effect(world, nodeId, variant)
    notify(type === 'cut uplink' ? undefined : nodeId)
  }
}

/** The nodes that have a slot's data are listed several times, so that they are hit more often. */
function targetNodes({ swarm: { store }, nodes }: World, type: EventType): string[] {
  const homes = store.list('slotVolumes').flatMap((r) => (r.serviceId ? r.current.nodeId : []))
  return [...homes, ...homes, ...homes, ...nodes.keys()].filter(
    (id) => store.get('nodes', id) !== undefined && (id !== LEADER || isIn(ON_NODE, type)),
  )
}

function nodeOf({ swarm: { store } }: World, target: string | number): string | undefined {
  const [service] = store.find('services', 'name', String(target))
  const tasks = service === undefined ? [] : store.find('tasks', 'serviceId', service.id)
  return tasks.toSorted(byAge).find(shouldRun)?.nodeId
}

function isIn<T extends object>(table: T, key: PropertyKey): key is keyof T {
  return key in table
}

function pick<const T>(list: readonly T[], index: number): T {
  return at(list, index % list.length)
}

function choose(names: readonly string[], target: string | number): string | undefined {
  if (typeof target === 'number') return names[target % names.length]
  return names.find((name) => name === target)
}

/** Returns the workers that run a task of a pair. */
function primaries(world: World): string[] {
  const paired = world.containers.filter((task) => world.node(task.nodeId).sides.has(slotKey(task)))
  return paired.flatMap(({ nodeId }) => (nodeId === LEADER ? [] : nodeId))
}

function setDevices({ swarm }: World, nodeId: string, devices: readonly string[]): void {
  const fields = { devices, executor: { name: 'crun+conmon', isolation: 'container', reason: '' } }
  swarm.updateNode(nodeId, ({ description }) => ({ description: { ...description, ...fields } }))
}

function change({ swarm }: World, spec: ServiceSpec): void {
  maybeWrite(swarm, () => specActions(swarm, spec))
}

function changeTemplate(world: World, { spec }: Service, fields: Partial<TaskSpec>): void {
  change(world, withTemplate(spec, fields))
}

function onTask(effect: (world: World, task: Task) => void): Effect<Service> {
  return (world, { id }, variant) => {
    const tasks = world.containers.filter((task) => task.serviceId === id)
    if (tasks.length > 0) effect(world, pick(tasks, variant))
  }
}

export function repair(world: World, nodeId: string): void {
  for (const faulty of [world.offline, world.unplugged, world.split]) faulty.delete(nodeId)
  world.node(nodeId).defect = undefined
  world.powerOn(nodeId)
}

async function interruptLeader(world: World, durationMs: number): Promise<void> {
  await world.swarm.depose()
  await world.wait(durationMs)
  world.swarm.control.start()
}

/** Makes an operator's choice of data, and returns false if it is refused. */
export function maybeChoose(
  world: World,
  service: Service,
  { nodeId, slots }: { readonly nodeId: string; readonly slots: readonly number[] },
): boolean {
  const { store, random } = world.swarm
  const ids = new Map<string, string>()
  const newVolumeId = (key: string): string => {
    if (!ids.has(key)) ids.set(key, newIdentifier(random))
    return ids.get(key) ?? ''
  }
  const choice = { slots, node: store.get('nodes', nodeId), newVolumeId }
  const isChosen = maybeWrite(world.swarm, () => chooseVolumes(store, service, choice))
  if (isChosen) world.onOperator?.('choose')
  return isChosen
}
