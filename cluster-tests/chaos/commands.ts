/** The commands. They do not wait for their effects, and any of them may fail during a fault. */
import { writeFileSync } from 'node:fs'
import type { Random } from '../../src/base/random.ts'
import type { Machine } from '../harness/machine.ts'
import { MANAGERS, WORKERS, pick, siteOf, type CommandKind } from './plan.ts'
import { IMAGES, JOB, PAIRED, SECRETS, createCommand } from './workloads.ts'
import type { World } from './world.ts'

type Command = (
  world: World,
  manager: Machine,
  random: Random,
  service?: string,
) => Promise<unknown>

export interface ServiceJson {
  readonly Spec: {
    readonly Name: string
    readonly TaskTemplate: { readonly ContainerSpec: { readonly Env?: readonly string[] } }
  }
  readonly UpdateStatus?: { readonly State: string }
}

/** Most drains pick the node of one of these services, or too few would move a volume. */
const DRAIN_TARGETS = ['moving', 'moving', 'copied', 'none', 'none']

export const COMMANDS: Readonly<Record<CommandKind, Command>> = {
  async update(world, manager, random, service = pickService(world, random)) {
    const image = pick(random, IMAGES)
    const isStateless = service === 'web' || service === 'agent'
    const order = isStateless ? pick(random, ['start-first', 'stop-first']) : 'stop-first'
    if (!(await loadImage(world, manager, image))) return
    await deployVersion(world, manager, service, ['--image', image, '--update-order', order])
  },
  'broken-update'(world, manager, random, service = pickService(world, random)) {
    const flags = [
      '--env-add',
      'BROKEN=1',
      '--update-failure-action',
      pick(random, ['rollback', 'pause']),
    ]
    world.expectations.forget(service)
    return world.attempt(manager, 'service', 'update', '-d', ...flags, service)
  },
  rollback(world, manager, random, service = pickService(world, random)) {
    world.expectations.forget(service)
    return world.attempt(manager, 'service', 'rollback', '-d', service)
  },
  async scale(world, manager, random) {
    const [service, replicas] = [pick(random, ['web', 'single']), String(1 + random.integer(5))]
    const isDone = await world.attempt(manager, 'service', 'scale', '-d', `${service}=${replicas}`)
    world.expectations.record(service, 'replicas', replicas, isDone)
  },
  drain(world, manager, random, target) {
    const [anyMachine, service] = [
      pick(random, world.machines),
      target ?? pick(random, DRAIN_TARGETS),
    ]
    return drain(world, manager, world.machineOf(service) ?? anyMachine)
  },
  rotate: rotateSecrets,
  async prune(world, _, random) {
    const machine = pick(random, world.machines)
    if (!machine.isUp) return
    await world.attempt(machine, 'image', 'prune', '--all')
    // A node may rightly prune a volume if it is outside the swarm or thinks the service is gone.
    if (world.removed.size > 0 || world.hasLostNode) return
    await world.attempt(machine, 'volume', 'prune', '--all')
  },
  async recreate(world, manager, random, name = pick(random, unpairedServices(world))) {
    world.removed.add(name)
    world.disturbances.hasOperatorActed ||= name === PAIRED
    world.expectations.forget(name)
    if (await world.attempt(manager, 'service', 'rm', name)) await create(world, manager, name)
  },
  async rejoin(world, manager, random) {
    const worker = world.machine(pick(random, WORKERS))
    if (!worker.isUp) return
    world.hasLostNode = true
    world.disturbances.hasOperatorActed ||= world.pair.members().includes(worker)
    if (await world.attempt(worker, 'swarm', 'leave')) await admit(world, manager, worker)
  },
  'run-job': (world, manager) => world.attempt(manager, 'service', 'run', '-d', JOB),
  deploy: ({ deployments }, manager, random) => deployments.start(manager, random),
  'broken-migration': ({ deployments }, manager, random) =>
    deployments.start(manager, random, { isBroken: true }),
  'abandon-deployment': ({ deployments }, manager, random) =>
    deployments.start(manager, random, { timeout: '1s' }),
  'kill-client': ({ deployments }, manager, random) =>
    deployments.start(manager, random, { interruption: 'kill' }),
  'cancel-deployment': ({ deployments }, manager, random) =>
    deployments.start(manager, random, { interruption: 'cancel' }),
  'detach-deployment': ({ deployments }, manager, random) =>
    deployments.start(manager, random, { interruption: 'detach' }),
  'race-deployments': ({ deployments }, manager, random) => deployments.race(manager, random),
  'roll-back-stack': ({ deployments }, manager) => Promise.resolve(deployments.rollBack(manager)),
  publish: ({ channel }, manager, random) => channel.publish(manager, random),
  'publish-broken': ({ channel }, manager, random) =>
    channel.publish(manager, random, { isBroken: true }),
  'scale-sites': ({ till }, manager) => till.scale(manager),
  'canary-to-promote': ({ till }, manager) => till.startCanary(manager, 'promoted'),
  'canary-to-abort': ({ till }, manager) => till.startCanary(manager, 'aborted'),
  'broken-canary': ({ till }, manager) => till.startCanary(manager, 'failed'),
  'decide-canary': ({ till }, manager) => till.decide(manager),
  async release(world, manager) {
    const release = ['--release', world.release.path]
    world.hasRollout = true
    await world.must(manager, 'trust', 'sign', ...release)
    await world.must(manager, 'swarm', 'upgrade', '-d', '--monitor', '2s', ...release)
  },
  async hold(world, _, random) {
    const machine = world.pair.members()[random.integer(2)]
    if (machine?.isUp === true) await world.attempt(machine, 'task', 'hold', PAIRED)
  },
  'release-holds': (world) => releaseHolds(world, world.pair.members()),
  async 'take-over'(world, _, random) {
    const standby = world.pair.standbys().find(({ isUp }) => isUp)
    // The short timeout calls the takeover off halfway.
    const timeout = ['--timeout', pick(random, ['1s', '10s', '10s'])]
    if (standby === undefined) return
    world.disturbances.hasOperatorActed = true
    await world.attempt(standby, 'task', 'take-over', ...timeout, PAIRED)
  },
}

/** The service with a standby has its own steps in the plan. */
function unpairedServices({ workloads }: World): string[] {
  return workloads.map(({ name }) => name).filter((name) => name !== PAIRED)
}

function pickService(world: World, random: Random): string {
  return pick(
    random,
    unpairedServices(world).filter((name) => name !== JOB),
  )
}

export async function releaseHolds(world: World, machines: readonly Machine[]): Promise<void> {
  for (const machine of machines.filter(({ isUp }) => isUp))
    await world.attempt(machine, 'task', 'release', PAIRED)
}

/** Loads an image unless the manager has it. Returns whether it has the image now. */
export async function loadImage(world: World, manager: Machine, image: string): Promise<boolean> {
  const [lookup] = await Promise.allSettled([manager.call('GET', `/images/${image}/json`)])
  if (lookup.status === 'fulfilled') return true
  return world.attempt(manager, 'image', 'load', '--input', world.path(image))
}

export async function create(world: World, manager: Machine, service: string): Promise<void> {
  const workload = world.workloads.find(({ name }) => name === service)
  if (workload === undefined || !(await loadImage(world, manager, IMAGES[0]))) return
  if (await world.attempt(manager, ...createCommand(workload))) world.expectations.track(service)
}

/** Updates a service to a new version that works. */
export async function deployVersion(
  world: World,
  manager: Machine,
  service: string,
  flags: readonly string[] = [],
): Promise<void> {
  const version = world.newValue()
  const isDone = await world.attempt(
    manager,
    ...['service', 'update', '-d', '--env-add', `VERSION=${version}`, '--env-add', 'BROKEN='],
    ...['--update-failure-action', 'pause', ...flags, service],
  )
  world.expectations.record(service, 'version', version, isDone)
}

/** Rotates both secrets together. Their services start only if they match. */
async function rotateSecrets(world: World, manager: Machine): Promise<void> {
  const [value, file] = [world.newValue(), world.path('secret')]
  writeFileSync(file, value)
  const pairs = SECRETS.flatMap((name) => [name, file])
  const isDone = await world.attempt(manager, 'secret', 'rotate', '-d', ...pairs)
  for (const service of ['web', PAIRED]) world.expectations.record(service, 'secret', value, isDone)
}

/** Ends any earlier drain first. */
export async function drain(world: World, manager: Machine, drained: Machine): Promise<void> {
  await activateNodes(world, manager)
  world.disturbances.hasOperatorActed ||= world.pair.members().includes(drained)
  await world.attempt(manager, 'node', 'update', '--availability', 'drain', drained.name)
}

/** Adds the labels that a node lacks because it is new, or has been demoted. */
export async function labelNodes(world: World, manager: Machine): Promise<void> {
  for (const { Name, Labels } of (await manager.replica()).Nodes?.Put ?? []) {
    const labels = {
      'skein.floating-ip': `${world.floatingAddress(Name)}/24`,
      ...(!world.isPairOnly && { 'skein.site': siteOf(Name), 'skein.manager': 'candidate' }),
    }
    const flags = Object.entries(labels)
      .filter(([key]) => !(key in Labels))
      .flatMap(([key, value]) => ['--label-add', `${key}=${value}`])
    if (flags.length > 0) await world.attempt(manager, 'node', 'update', Name, ...flags)
  }
}

export async function activateNodes(world: World, manager: Machine): Promise<void> {
  const { stdout } = await world.ask(manager, 'node', 'ls', '--format', '{{.ID}} {{.Availability}}')
  for (const [id] of stdout.matchAll(/^\S+(?= Drain$)/gm)) {
    await world.attempt(manager, 'node', 'update', '--availability', 'active', id)
  }
}

/** Joins a machine to the swarm, after removing any earlier node of its name. */
export async function admit(world: World, manager: Machine, machine: Machine): Promise<void> {
  const role = MANAGERS.includes(machine.index) ? 'manager' : 'worker'
  const earlier = await world.ask(manager, 'node', 'ls', '-q', '--filter', `name=${machine.name}`)
  const token = await world.ask(manager, 'swarm', 'join-token', '--quiet', role)
  if (earlier.code !== 0 || token.code !== 0) return
  for (const [id] of earlier.stdout.matchAll(/\S+/g)) {
    // Any node may have become a manager.
    if (!(await world.attempt(manager, 'node', 'demote', id))) return
    if (!(await world.attempt(manager, 'node', 'rm', '--force', id))) return
  }
  const address = manager.daemon.options.listenAddress
  await world.attempt(machine, 'swarm', 'join', address, '--token', token.stdout.trim())
}

/** Creates an empty service, which every node must have later if the swarm acknowledges it. */
export async function createMarker(world: World, manager: Machine): Promise<void> {
  const name = `marker-${world.newValue()}`
  const spec = {
    Name: name,
    Mode: { Replicated: { Replicas: 0 } },
    TaskTemplate: { ContainerSpec: { Image: IMAGES[0] } },
  }
  const [answer] = await Promise.allSettled([manager.call('POST', '/services/create', spec)])
  if (answer.status === 'fulfilled') world.expectations.markers.add(name)
}
