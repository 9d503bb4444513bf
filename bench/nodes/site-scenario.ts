/** The phases for a swarm of many sites. The managers have no site, and each site has three workers. */
import { assert, at, defined } from '../../src/base/assert.ts'
import type { SimulatedNode } from '../../src/cluster/testing/simulation/simulated-node.ts'
import {
  MANAGERS,
  type SimulatedSwarm,
} from '../../src/cluster/testing/simulation/simulated-swarm.ts'
import { createService, updateNode } from '../../src/control/commands/commands.ts'
import { SITE_LABEL } from '../../src/store/specs/node-labels.ts'
import { PER_SITE_LABEL } from '../../src/store/specs/site-replicas.ts'
import { versionOfSpec } from '../../src/store/specs/spec-version.ts'
import { serviceSpec } from '../../src/store/testing/fixtures.ts'
import {
  TIMEOUT_MS,
  joinAll,
  killLeader,
  leaderOf,
  until,
  type Phase,
} from './simulation-scenario.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../src/store/transactions/transaction.ts'

const SITE_NODES = 3
/** Fewer than a site has nodes, so that a spare node is left. */
const REPLICAS = 2
/** How long the tasks are watched after an event that must not affect them. */
const WATCH_MS = 20_000

export function nodesForSites(sites: number): number {
  return MANAGERS + sites * SITE_NODES
}

export const SITE_PHASES: readonly Phase[] = [
  { name: 'all nodes join', run: joinAll, elections: 0 },
  { name: 'the nodes get sites', run: labelNodes, elections: 0 },
  { name: 'the service starts', run: startService, elections: 0 },
  { name: 'a site is cut off', run: unchanged(cutOffSite), elections: 0 },
  { name: 'the site returns', run: unchanged(reconnectSite), elections: 0 },
  { name: 'a site loses a node', run: killNode, elections: 0 },
  { name: 'the leader dies', run: unchanged(killLeader), elections: 1 },
]

function sitesOf({ workers }: SimulatedSwarm): SimulatedNode[][] {
  return [...Map.groupBy(workers, (_, index) => Math.floor(index / SITE_NODES)).values()]
}

/** Returns the IDs of the tasks that the nodes are really running, whatever the leader believes. */
function runningOn(nodes: readonly SimulatedNode[]): string[] {
  return nodes.flatMap((node) => (node.member && node.swarm.attachment?.running) ?? [])
}

async function labelNodes(swarm: SimulatedSwarm): Promise<number> {
  const { simulation } = swarm
  const startMs = simulation.nowMs
  const { store, proposer } = leaderOf(swarm)
  const actions = sitesOf(swarm).flatMap((nodes, number) =>
    nodes.flatMap(({ id }) => {
      const node = defined(store.get('nodes', id), 'a member')
      const spec = { ...node.spec, Labels: { [SITE_LABEL]: `site-${number}` } }
      return updateNode(store, { id, version: versionOfSpec(node), spec })
    }),
  )
  // Every node handles every commit, so one for each site would make the simulation much slower.
  for (let start = 0; start < actions.length; start += TRANSACTION_ACTIONS_MAX) {
    const proposal = proposer.propose(actions.slice(start, start + TRANSACTION_ACTIONS_MAX))
    await simulation.complete('the nodes are labelled', proposal, TIMEOUT_MS)
  }
  return simulation.nowMs - startMs
}

async function startService(swarm: SimulatedSwarm): Promise<number> {
  const { simulation } = swarm
  const startMs = simulation.nowMs
  const { store, proposer } = leaderOf(swarm)
  const spec = serviceSpec('till', 1, { Labels: { [PER_SITE_LABEL]: String(REPLICAS) } })
  const created = proposer.propose(createService(store, { id: 'till', spec }))
  await simulation.complete('the service is created', created, TIMEOUT_MS)
  await untilConverged(swarm)
  return simulation.nowMs - startMs
}

/** Waits until every site runs its own replicas, and the leader wants no other task. */
function untilConverged(swarm: SimulatedSwarm): Promise<number> {
  const sites = sitesOf(swarm)
  return until(swarm, 'every site runs its replicas', () => {
    const tasks = swarm.leader?.member?.store.list('tasks') ?? []
    const live = tasks.filter(({ desiredState }) => desiredState === 'running')
    if (live.length !== sites.length * REPLICAS) return false
    const running = live.filter(({ status }) => status.state === 'running')
    const siteOfTask = new Map(running.map(({ id, site }) => [id, site]))
    return sites.every((nodes, number) => {
      const ids = runningOn(nodes)
      return ids.length === REPLICAS && ids.every((id) => siteOfTask.get(id) === `site-${number}`)
    })
  })
}

/** Fails the phase if any task starts or stops during it, or in the following seconds. */
function unchanged(run: Phase['run']): Phase['run'] {
  return async (swarm) => {
    const before = runningOn(swarm.nodes).join()
    const tookMs = await run(swarm)
    await swarm.simulation.runFor(WATCH_MS)
    assert(runningOn(swarm.nodes).join() === before, 'no task may start or stop')
    return tookMs
  }
}

function statesOf(swarm: SimulatedSwarm, nodes: readonly SimulatedNode[]): string[] {
  const { store } = leaderOf(swarm)
  return nodes.map(({ id }) => store.get('nodes', id)?.status.state ?? '')
}

function cutOffSite(swarm: SimulatedSwarm): Promise<number> {
  const nodes = at(sitesOf(swarm), 0)
  const addresses = new Set(nodes.map(({ ip }) => ip))
  swarm.network.partition((from, to) => addresses.has(from) !== addresses.has(to))
  return until(swarm, 'the site is down', () =>
    statesOf(swarm, nodes).every((state) => state === 'down'),
  )
}

async function reconnectSite(swarm: SimulatedSwarm): Promise<number> {
  const nodes = at(sitesOf(swarm), 0)
  swarm.network.partition()
  const tookMs = await until(swarm, 'the site is ready', () =>
    statesOf(swarm, nodes).every((state) => state === 'ready'),
  )
  return tookMs + (await untilConverged(swarm))
}

async function killNode(swarm: SimulatedSwarm): Promise<number> {
  const nodes = at(sitesOf(swarm), 1)
  const victim = defined(
    nodes.find((node) => runningOn([node]).length > 0),
    'a node with a task',
  )
  const survivors = swarm.nodes.filter((node) => node !== victim)
  const before = runningOn(survivors)
  swarm.cutPower(victim)
  const tookMs = await untilConverged(swarm)
  const after = new Set(runningOn(survivors))
  assert(
    before.every((id) => after.has(id)),
    'no other task may stop',
  )
  return tookMs
}
