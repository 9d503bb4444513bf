/** The faults. Each belongs to one machine, and lasts until that machine recovers. */
import { rmSync } from 'node:fs'
import { seededRandom, type Random } from '../../src/base/random.ts'
import type { Machine } from '../harness/machine.ts'
import { pick, siteOf, type FaultKind } from './plan.ts'
import { listDirectory, signalAll } from '../harness/processes.ts'
import type { World } from './world.ts'

type Fault = (machine: Machine, world: World, random: Random) => Promise<void> | void

const FAULTS: Readonly<Record<FaultKind, Fault>> = {
  'kill-daemon': (machine) => machine.killDaemon(),
  'kill-containers': killContainers,
  'pause-daemon': (machine) => machine.pauseDaemon(),
  'cut-power': (machine) => machine.cutPower(),
  isolate,
  unplug: (machine) => machine.setCable('down'),
  'cut-off-switch'(machine, world) {
    world.cutOff.add(machine)
    isolate(machine, world)
  },
  'drop-incoming': ({ name, index }, world) =>
    world.hosts.drop(name, except(world, index), [index]),
  'drop-outgoing': ({ name, index }, world) =>
    world.hosts.drop(name, [index], except(world, index)),
  'cut-one-link'(machine, world, random) {
    separate(machine, world, [machine.index], [pick(random, except(world, machine.index))])
  },
  'cut-off-two'(machine, world, random) {
    const site = [machine.index, pick(random, except(world, machine.index))]
    separate(machine, world, site, except(world, ...site))
  },
  'cut-off-site'(machine, world) {
    const site = world.machines.filter(({ name }) => siteOf(name) === siteOf(machine.name))
    const nodes = site.map(({ index }) => index)
    separate(machine, world, nodes, except(world, ...nodes))
  },
  'fill-disk': ({ disk }) => disk.fill(),
  'fill-disk-and-kill-containers'(machine) {
    machine.disk.fill()
    killContainers(machine)
  },
  async 'replace-disk'(machine, world) {
    world.hasLostNode = true
    await erase(machine, world, machine.path())
  },
  'replace-volume-disk': (machine, world) => erase(machine, world, machine.path('volumes')),
}

export async function inject(
  world: World,
  kind: FaultKind,
  machine: Machine,
  seed = 0,
): Promise<void> {
  world.note(`FAULT ${kind} ${machine.name}`)
  world.disturbances.onFault(machine, kind)
  await FAULTS[kind](machine, world, seededRandom(seed))
}

export async function recover(machine: Machine, world: World): Promise<void> {
  world.hosts.stopDropping(machine.name)
  machine.disk.free()
  await machine.start()
  machine.setCable('up')
  world.cutOff.delete(machine)
  world.disturbances.onRecovery(machine)
}

function isolate(machine: Machine, world: World): void {
  separate(machine, world, [machine.index], except(world, machine.index))
}

function killContainers(machine: Machine): void {
  signalAll(
    machine.containers().map(({ pid }) => pid),
    'SIGKILL',
  )
}

function separate(
  owner: Machine,
  world: World,
  left: readonly number[],
  right: readonly number[],
): void {
  const names = (side: readonly number[]): string =>
    side.map((index) => world.machine(index).name).join(' ')
  world.note(`  ${names(left)} | ${names(right)}`)
  world.hosts.drop(owner.name, left, right)
  world.hosts.drop(owner.name, right, left)
}

async function erase(machine: Machine, world: World, directory: string): Promise<void> {
  await machine.cutPower()
  for (const rows of world.databases) rows.beforeDiskLoss(machine, world.machines)
  for (const name of listDirectory(directory)) rmSync(`${directory}/${name}`, { recursive: true })
  machine.disk.sync()
}

function except({ machines }: World, ...nodes: readonly number[]): number[] {
  return [...machines.keys()].filter((node) => !nodes.includes(node))
}
