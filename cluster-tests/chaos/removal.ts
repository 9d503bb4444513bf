/** Removes everything that the test has created, and checks that nothing is left. */
import { SKEIN, run } from '../../scripts/daemon-process.ts'
import { fetchText } from '../harness/http.ts'
import { holdsFloatingAddress } from './invariants.ts'
import type { Machine } from '../harness/machine.ts'
import { storedPairs } from './pair.ts'
import { cgroupsOf, listDirectory, readText } from '../harness/processes.ts'
import { eventually, requireNone } from './violations.ts'
import { KIOSK, NETWORK, SECRETS, SHOP, TILL, WORKLOADS } from './workloads.ts'
import type { World } from './world.ts'

const INVARIANT = 'nothing is left after removal'
const PORTS = [SHOP, KIOSK, TILL, ...WORKLOADS].flatMap(({ port }) => port ?? [])

export async function removeEverything(world: World): Promise<void> {
  const manager = world.machine(0)
  if (!world.isPairOnly) await world.must(manager, 'bundle', 'unfollow', KIOSK.name)
  const services = (await manager.replica()).Services?.Put ?? []
  await world.must(manager, 'service', 'rm', ...services.map(({ Name }) => Name))
  await eventually(world, INVARIANT, async () => [
    ...(await Promise.all(world.machines.map((machine) => taskLeftovers(world, machine)))).flat(),
    ...cgroupsOf(world.tasks),
  ])
  await world.must(manager, 'secret', 'rm', ...SECRETS)
  await world.must(manager, 'network', 'rm', NETWORK)
  for (const machine of world.machines) await removeVolumes(world, machine)
  for (const machine of world.machines) await purge(world, machine)
}

async function taskLeftovers(world: World, machine: Machine): Promise<string[]> {
  const { Services, Tasks } = await machine.replica()
  const answers = await Promise.allSettled(
    PORTS.map((port) => fetchText(machine.daemon.host, port)),
  )
  const sockets = world.hosts.run(machine.index, 'ss', '--listening', '--tcp', '--numeric')
  const rules = world.hosts.run(machine.index, 'nft', '--stateless', 'list', 'ruleset')
  const isOpen = (port: number, index: number): boolean =>
    answers[index]?.status === 'fulfilled' || new RegExp(`\\b${port}\\b`).test(sockets + rules)
  return describe(machine, {
    service: Services?.Put?.map(({ Name }) => Name) ?? [],
    task: Tasks?.Put?.map(({ ID, State }) => `${ID} (${State})`) ?? [],
    container: machine.containers().map(({ env }) => `${env.get('TASK')}`),
    'task directory': listDirectory(machine.path('tasks')),
    pair: storedPairs(machine).map(({ pair }) => pair.id),
    namespace: listDirectory(`${machine.proc}/root/run/netns`),
    link: world.hosts.run(machine.index, 'ip', '-o', 'link').match(/\bskv\w{12}/g) ?? [],
    mount: mountsBelow(machine, machine.path('tasks')),
    port: PORTS.filter(isOpen).map(String),
  })
}

async function removeVolumes(world: World, machine: Machine): Promise<void> {
  const volumes = (await world.ask(machine, 'volume', 'ls', '--quiet')).stdout.match(/\S+/g)
  if (volumes !== null) await world.must(machine, 'volume', 'rm', ...volumes)
  await world.must(machine, 'volume', 'prune', '--all')
  const list = (path: string): string[] =>
    listDirectory(machine.path(path)).filter((name) => !name.startsWith('.'))
  const found = {
    volume: list('volumes'),
    'state of the copy': list('volumes/.copies').flatMap((name) =>
      list(`volumes/.copies/${name}`).map((file) => `${name}/${file}`),
    ),
    journal: list('volumes/.copies/.journals'),
  }
  requireNone(INVARIANT, describe(machine, found))
}

async function purge(world: World, machine: Machine): Promise<void> {
  await machine.killDaemon()
  const [nsenter = '', ...args] = machine.daemon.options.wrapper ?? []
  const command = [SKEIN, 'daemon', '--data-dir', machine.path(), '--purge']
  const { code, stderr } = await run(nsenter, [...args, ...command])
  requireNone(INVARIANT, code === 0 ? [] : [`${machine.name}: the purge failed: ${stderr}`])
  const lines = (...words: readonly string[]): string[] =>
    world.hosts.run(machine.index, ...words).match(/.+/g) ?? []
  const leftovers = (): string[] =>
    describe(machine, {
      file: listDirectory(machine.path()),
      mount: mountsBelow(machine, machine.path()),
      process: machine
        .processes()
        .map((pid) => readText(`/proc/${pid}/comm`).trim())
        .filter((name) => name !== 'sleep'),
      link: lines('ip', '-brief', 'link').filter((line) => /^s[kv]/.test(line)),
      address: holdsFloatingAddress(world, machine) ? [world.floatingAddress(machine.name)] : [],
      rule: lines('ip', 'rule').filter((line) => !/^(?:0|3276[67]):/.test(line)),
      nftables: lines('nft', 'list', 'tables'),
    })
  await eventually(world, INVARIANT, () => Promise.resolve(leftovers()))
}

function mountsBelow(machine: Machine, directory: string): string[] {
  const lines = readText(`${machine.proc}/mounts`).split('\n')
  return lines.map((line) => line.split(' ')[1] ?? '').filter((path) => path.startsWith(directory))
}

function describe({ name }: Machine, found: Readonly<Record<string, readonly string[]>>): string[] {
  return Object.entries(found).flatMap(([kind, items]) =>
    items.map((item) => `${name}: ${kind} ${item}`),
  )
}
