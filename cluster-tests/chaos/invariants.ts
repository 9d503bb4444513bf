/** Compares what Skein says with what is really there. Each check lists its discrepancies. */
import { isDeepStrictEqual } from 'node:util'
import type { ChangeFrame } from '../../src/api/changes/change-json.ts'
import { errorText, hasErrno } from '../../src/base/errors.ts'
import { fetchText } from '../harness/http.ts'
import type { Machine } from '../harness/machine.ts'
import { listContainers, readText } from '../harness/processes.ts'
import { describeRows } from './rows.ts'
import { TILL } from './workloads.ts'
import type { World } from './world.ts'

/** A daemon stops cleanly in order to start another release. */
export function unexpectedExits({ machines, hasRollout }: World): string[] {
  return machines.flatMap(({ name, exits }) => {
    const unexpected = exits.filter((status) => !hasRollout || status !== 0)
    return unexpected.map((status) => `${name} exited with ${status}`)
  })
}

export function overlaps({ copies }: World): string[] {
  return copies.overlaps().map(({ from, to, seconds }) => {
    const tasks = `${from.taskId} on ${from.hostname} and ${to.taskId} on ${to.hostname}`
    return `slot ${to.slot}: ${tasks} overlap by ${(-seconds).toFixed(2)} s`
  })
}

export function erasedRows({ databases, machines }: World): string[] {
  return databases.flatMap((rows) => {
    // Look twice, because a volume may be renamed while the disks are being read.
    const erased = rows.erased(machines).intersection(rows.erased(machines))
    return erased.size === 0 ? [] : `${rows.workload.name}: no disk has ${describeRows(erased)}`
  })
}

/** Checks the processes, ports and data against a replica that claims that all is well. */
export async function compareWithReality(world: World, replica: ChangeFrame): Promise<string[]> {
  const names = new Set(replica.Nodes?.Put?.map(({ Name }) => Name))
  const members = world.machines.filter(({ name }) => names.has(name))
  const checks = [
    ...members.map((machine) => checkPorts(machine.daemon.host, replica)),
    ...members.map((machine) => checkHostPort(world, machine)),
    ...members.slice(0, 1).map((machine) => checkRows(world, machine, replica)),
  ]
  return [
    ...checkTasks(world, replica),
    ...checkCounts(replica),
    ...(await Promise.all(checks)).flat(),
  ]
}

/** Checks that exactly the running tasks have a process, on one node or on all. */
export function checkTasks(world: World, { Nodes, Tasks }: ChangeFrame, only?: Machine): string[] {
  const nodes = new Map(Nodes?.Put?.map(({ ID, Name }) => [ID, Name]))
  const containers = only?.containers() ?? listContainers()
  for (const { env } of containers) world.tasks.add(env.get('TASK') ?? '')
  const real = new Set(containers.map(({ env }) => `${env.get('TASK')} on ${env.get('NODE')}`))
  const running = (Tasks?.Put ?? []).filter(
    ({ State, NodeID }) =>
      State === 'running' && (only === undefined || nodes.get(NodeID) === only.name),
  )
  const claimed = new Set(running.map(({ ID, NodeID }) => `${ID} on ${nodes.get(NodeID)}`))
  return [
    ...[...claimed.difference(real)].map((task) => `task ${task} has no process`),
    ...[...real.difference(claimed)].map(
      (task) => `task ${task} runs, but is not listed as running`,
    ),
  ]
}

function checkCounts({ Nodes, Services }: ChangeFrame): string[] {
  const containers = listContainers()
  const active = Nodes?.Put?.filter(({ Availability }) => Availability === 'active').length
  return (Services?.Put ?? []).flatMap(({ Name, Mode, DesiredTasks }) => {
    const count = containers.filter(({ env }) => env.get('SERVICE') === Name).length
    const desired = Mode === 'global' ? active : DesiredTasks
    return Mode.endsWith('job') || count === desired
      ? []
      : `${Name} has ${count} processes instead of ${desired}`
  })
}

/** Sends as many requests as there are replicas, so that a stale backend gets one. */
async function checkPorts(host: string, { Services }: ChangeFrame): Promise<string[]> {
  const checks = (Services?.Put ?? []).flatMap(({ Name, Ports, DesiredTasks }) =>
    Ports.filter(({ Mode }) => Mode === 'ingress' && DesiredTasks > 0).map(
      async ({ Published }) => {
        for (let count = 0; count <= DesiredTasks; count += 1) {
          const answer = await fetchText(host, Published).catch(errorText)
          if (answer !== Name) return `${Name} does not answer on ${host}: ${answer}`
        }
        return []
      },
    ),
  )
  return (await Promise.all(checks)).flat()
}

/** A port in host mode must lead to the node's own task, and be closed on a node without one. */
async function checkHostPort(world: World, machine: Machine): Promise<string[]> {
  const hasTask = machine.containers().some(({ env }) => env.get('SERVICE') === TILL.name)
  const answer = await fetchText(machine.daemon.host, TILL.port, undefined, '/node').catch(
    (error: unknown) => (hasErrno(error, 'ECONNREFUSED') ? 'closed' : errorText(error)),
  )
  const expected = hasTask ? machine.name : 'closed'
  if (answer !== expected) return [`the host port of ${machine.name}: ${answer}, not ${expected}`]
  world.tally.add('host ports', hasTask ? 'found open' : 'found closed')
  return []
}

export function holdsFloatingAddress(world: World, { index, name }: Machine): boolean {
  return world.hosts.run(index, 'ip', 'address').includes(` ${world.floatingAddress(name)}/`)
}

export async function checkFloatingAddresses(
  world: World,
  replica: ChangeFrame,
): Promise<string[]> {
  const sites = Map.groupBy(world.machines, ({ name }) => world.floatingAddress(name))
  const checks = [...sites].map(async ([address, machines]) => {
    const holders = machines.filter((machine) => holdsFloatingAddress(world, machine))
    if (holders.length === 1) return checkPorts(address, replica)
    return [`${address} is on ${holders.map(({ name }) => name).join(' and ') || 'no node'}`]
  })
  return (await Promise.all(checks)).flat()
}

async function checkRows(world: World, machine: Machine, replica: ChangeFrame): Promise<string[]> {
  const checks = world.databases.map(async (rows) => {
    const { name } = rows.workload
    const service = replica.Services?.Put?.find(({ Name }) => Name === name)
    if (service === undefined || service.DesiredTasks === 0) return []
    try {
      const missing = await rows.missing(machine)
      return missing.size === 0 ? [] : `${name} has lost data: ${describeRows(missing)}`
    } catch (error) {
      return `${name} cannot be read: ${errorText(error)}`
    }
  })
  return (await Promise.all(checks)).flat()
}

/** Checks that all replicas are equal, and that acknowledged changes have reached the processes. */
export function lostChanges(world: World, replicas: readonly ChangeFrame[]): string[] {
  const { expectations } = world
  const required = new Set([...expectations.markers, ...world.workloads.map(({ name }) => name)])
  const [first] = replicas.map(replicatedPart)
  const stored = replicas.flatMap((replica) => {
    const { Source, Services } = replica
    const missing = required.difference(new Set(Services?.Put?.map(({ Name }) => Name)))
    const isOutdated = world.hasRollout && Source?.Version !== world.release.version
    return [
      ...(isDeepStrictEqual(replicatedPart(replica), first)
        ? []
        : ['its replica differs from the first']),
      ...[...missing].map((name) => `service ${name} is missing`),
      ...(isOutdated ? [`it still runs ${Source?.Version}`] : []),
      ...(Services?.Put ?? []).flatMap(({ Name, DesiredTasks }) =>
        expectations.check(Name, 'replicas', String(DesiredTasks)),
      ),
    ].map((text) => `${Source?.Name}: ${text}`)
  })
  const running = listContainers().flatMap(({ pid, env }) => {
    const service = env.get('SERVICE') ?? ''
    return [
      ...expectations.check(service, 'version', env.get('VERSION') ?? ''),
      ...expectations.check(service, 'secret', readText(`/proc/${pid}/root/run/secrets/key`)),
    ]
  })
  return [...stored, ...running]
}

function replicatedPart({ Nodes, Services, Tasks }: ChangeFrame): Set<string> {
  return new Set([
    ...(Nodes?.Put ?? []).map((node) => `${node.ID} ${node.Role} ${node.Availability}`),
    ...(Services?.Put ?? []).map((service) => `${service.ID} ${service.SpecVersion}`),
    ...(Tasks?.Put ?? []).map((task) => `${task.ID} ${task.NodeID} ${task.State}`),
  ])
}

/** Lists the updates that have not finished. */
export function unfinishedWork({ Services, Tasks }: ChangeFrame): string[] {
  return (Services?.Put ?? []).flatMap(({ ID, Name, Update }) => {
    if (Update !== undefined && !Update.State.endsWith('completed')) {
      return `${Name} is ${Update.State}: ${Update.Message}`
    }
    return (Tasks?.Put ?? [])
      .filter((task) => task.ServiceID === ID && task.State === 'running' && task.IsOutdated)
      .map((task) => `${Name} still runs the outdated task ${task.ID}`)
  })
}
