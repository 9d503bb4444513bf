/** The swarm replaces managers by itself. The plan needs the same ones in each round, though. */
import type { NodeSummary } from '../../../src/api/changes/change-json.ts'
import type { Machine } from '../../harness/machine.ts'
import { labelNodes } from '../commands.ts'
import { MANAGERS, siteOf } from '../plan.ts'
import { eventually } from '../violations.ts'
import type { World } from '../world.ts'

/** Some of the random faults last longer, and others end in the middle of a replacement. */
const MANAGER_TIMEOUT = '15s'

export function enableReplacement(world: World, manager: Machine): Promise<void> {
  const settings = ['--managers', String(MANAGERS.length), '--manager-timeout', MANAGER_TIMEOUT]
  return world.must(manager, 'swarm', 'update', ...settings)
}

/** Waits until other nodes have taken the place of the managers that are down. */
export function untilReplaced(world: World, survivor: Machine, lost: Machine): Promise<void> {
  return eventually(world, 'a manager that stays down is replaced', async () => {
    const managers = await listManagers(survivor)
    const working = managers.filter(({ Name, State }) => State === 'ready' && Name !== lost.name)
    const isDone = managers.length === MANAGERS.length && working.length === MANAGERS.length
    return isDone ? [] : [describe(managers)]
  })
}

/** Checks the managers' number and sites once all nodes are back, and then undoes the replacements. */
export async function restoreManagers(world: World): Promise<void> {
  const planned = new Set(MANAGERS.map((index) => world.machine(index).name))
  await eventually(world, 'the number and spread of the managers return', async () => {
    const manager = await findManager(world)
    await labelNodes(world, manager)
    const managers = await listManagers(manager)
    // An empty machine joins as a manager, even if its predecessor has been replaced.
    const surplus = managers.length - planned.size
    if (surplus < 0 || surplus > (world.hasLostNode ? 1 : 0)) return [describe(managers)]
    if (new Set(managers.map(({ Name }) => siteOf(Name))).size === 1) return [describe(managers)]
    world.tally.add(
      'managers',
      'replaced',
      managers.filter(({ Name }) => !planned.has(Name)).length,
    )
    return []
  })
  await eventually(world, 'an operator can choose the managers', async () => {
    const manager = await findManager(world)
    const managers = await listManagers(manager)
    const names = new Set(managers.map(({ Name }) => Name))
    const [missing, extra] = [planned.difference(names), names.difference(planned)]
    if (missing.size > 0) await world.attempt(manager, 'node', 'promote', ...missing)
    else if (extra.size > 0) await world.attempt(manager, 'node', 'demote', ...extra)
    else if (manager === world.machine(0)) return []
    return [describe(managers)]
  })
}

/** @throws if no manager has a leader */
export async function findManager({ machines }: World): Promise<Machine> {
  for (const machine of machines) {
    const { Source, Freshness } = await machine.replica()
    if (Source?.IsManager === true && Freshness.IsCurrent) return machine
  }
  throw new Error('no manager has a leader')
}

async function listManagers(machine: Machine): Promise<NodeSummary[]> {
  return ((await machine.replica()).Nodes?.Put ?? []).filter(({ Role }) => Role === 'manager')
}

function describe(managers: readonly NodeSummary[]): string {
  return `the managers are ${managers.map(({ Name, State }) => `${Name} (${State})`).join(', ')}`
}
