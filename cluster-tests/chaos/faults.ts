/** The faults. Each belongs to one machine, and lasts until that machine recovers. */
import { rmSync } from 'node:fs'
import type { Random } from '../../src/base/random.ts'
import type { Machine } from '../harness/machine.ts'
import { NODES, pick, type FaultKind } from './plan.ts'
import { listDirectory, signalAll } from '../harness/processes.ts'
import type { World } from './world.ts'

type Fault = (machine: Machine, world: World, random: Random) => Promise<void> | void

export const FAULTS: Readonly<Record<FaultKind, Fault>> = {
  'kill-daemon': (machine) => machine.killDaemon(),
  'kill-containers': killContainers,
  'pause-daemon': (machine) => machine.pauseDaemon(),
  'cut-power': (machine) => machine.cutPower(),
  isolate,
  'drop-incoming': ({ name, index }, { hosts }) => hosts.drop(name, except(index), [index]),
  'drop-outgoing': ({ name, index }, { hosts }) => hosts.drop(name, [index], except(index)),
  'cut-one-link'(machine, world, random) {
    separate(machine, world, [machine.index], [pick(random, except(machine.index))])
  },
  'cut-off-two'(machine, world, random) {
    const site = [machine.index, pick(random, except(machine.index))]
    separate(machine, world, site, except(...site))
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

export async function recover(machine: Machine, world: World): Promise<void> {
  world.hosts.stopDropping(machine.name)
  machine.disk.free()
  await machine.start()
}

export function isolate(machine: Machine, world: World): void {
  separate(machine, world, [machine.index], except(machine.index))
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

function except(...nodes: readonly number[]): number[] {
  return NODES.filter((node) => !nodes.includes(node))
}
