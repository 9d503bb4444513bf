/** The phases of the simulation. Each one throws unless the swarm ends up as it should. */
import { assert, at, defined } from '../../src/base/assert.ts'
import type { SwarmMember } from '../../src/cluster/member.ts'
import { votersOf } from '../../src/cluster/roles/votes.ts'
import type { SimulatedNode } from '../../src/cluster/testing/simulation/simulated-node.ts'
import { createService } from '../../src/control/commands/commands.ts'
import { serviceSpec } from '../../src/store/testing/fixtures.ts'
import {
  MANAGERS,
  type SimulatedSwarm,
} from '../../src/cluster/testing/simulation/simulated-swarm.ts'

/** Number of workers that join at the same time. */
const JOIN_BATCH = 20
/** Limit for every wait, in virtual time. */
export const TIMEOUT_MS = 300_000
/** Every node must notice a dead worker within this time. */
const DETECTION_TIMEOUT_MS = 10_000
/** How long the swarm is watched after each phase. It covers the grace period for lost nodes. */
const SETTLE_MS = 12_000
/** Long enough for links that were opened on demand to close. */
const IDLE_MS = 120_000
/** An idle worker is linked to the managers and to its two neighbours. */
const IDLE_LINKS_MAX = MANAGERS + 2
/** After a power cut, workers start within this time, and the managers start in the last half. */
const BOOT_SPREAD_MS = 4_000

export interface Phase {
  readonly name: string
  /** Returns the virtual time that the swarm took to reach the expected state. */
  readonly run: (swarm: SimulatedSwarm) => Promise<number>
  /** The number of elections that the phase must have. Any number is accepted if it is omitted. */
  readonly elections?: number
  /** Whether the phase belongs to the partition, which can be left out. */
  readonly isPartition?: boolean
}

/** Runs one phase, and watches the swarm for a while so that late effects are counted too. */
export async function runPhase(swarm: SimulatedSwarm, phase: Phase): Promise<number> {
  swarm.resetCounters()
  const tookMs = await phase.run(swarm)
  await swarm.simulation.runFor(SETTLE_MS)
  const { elections, markedDown } = swarm.counters
  const expected = phase.elections ?? elections
  assert(elections === expected, `there were ${elections} elections instead of ${expected}`)
  assert(markedDown === 0, `the leader marked a healthy node as down ${markedDown} times`)
  assert(swarm.leader !== undefined, 'there must be exactly one leader')
  assert(swarm.errors.length === 0, `a node logged an error: ${swarm.errors[0]}`)
  return tookMs
}

export const PHASES: readonly Phase[] = [
  { name: 'all nodes join', run: joinAll, elections: 0 },
  { name: 'a global service starts', run: startService, elections: 0 },
  { name: 'the swarm is idle', run: stayIdle, elections: 0 },
  { name: 'a worker dies', run: killWorker, elections: 0 },
  { name: 'the leader dies', run: killLeader, elections: 1 },
  { name: 'the managers are cut off', run: cutOffManagers, elections: 0, isPartition: true },
  { name: 'another worker dies', run: killWorker, elections: 0, isPartition: true },
  { name: 'the managers return', run: reconnectManagers, elections: 0, isPartition: true },
  { name: 'the dead nodes return', run: restartDeadNodes, elections: 0 },
  { name: 'all nodes reboot', run: rebootAll },
]

export async function joinAll(swarm: SimulatedSwarm): Promise<number> {
  const { simulation, managers, workers } = swarm
  const first = at(managers, 0)
  await simulation.complete('the swarm is created', first.init(), TIMEOUT_MS)
  for (const manager of managers.slice(1)) {
    await simulation.complete('a manager has joined', manager.join(first, 'manager'), TIMEOUT_MS)
  }
  for (let start = 0; start < workers.length; start += JOIN_BATCH) {
    const joins = workers.slice(start, start + JOIN_BATCH).map((node) => node.join(first, 'worker'))
    await simulation.complete('the workers have joined', Promise.all(joins), TIMEOUT_MS)
  }
  await untilAll(swarm, { isReady })
  await untilConnected(swarm, swarm.nodes)
  assert(votersOf(leaderOf(swarm)).length === MANAGERS, 'every manager must be a voter')
  return simulation.nowMs
}

async function startService(swarm: SimulatedSwarm): Promise<number> {
  const { simulation } = swarm
  const startMs = simulation.nowMs
  const { store, proposer } = leaderOf(swarm)
  const spec = serviceSpec('web', 0, { Mode: { Global: {} } })
  const created = proposer.propose(createService(store, { id: 'web', spec }))
  await simulation.complete('the service is created', created, TIMEOUT_MS)
  await untilAll(swarm, { runsService })
  return simulation.nowMs - startMs
}

async function stayIdle(swarm: SimulatedSwarm): Promise<number> {
  await swarm.simulation.runFor(IDLE_MS)
  assert(swarm.counters.falseAlarms === 0, 'an idle node must not lose a peer')
  const links = Math.max(...swarm.workers.map((worker) => swarm.linkCount(worker)))
  assert(links <= IDLE_LINKS_MAX, `an idle worker has ${links} links`)
  return IDLE_MS
}

/** Returns the time until the last node that could reach the worker has noticed. */
async function killWorker(swarm: SimulatedSwarm): Promise<number> {
  const victim = swarm.rng.pick(swarm.workers.filter(({ member }) => member !== undefined))
  const witnesses = swarm.running.filter((node) => node !== victim && reaches(node, victim))
  const connected = swarm.running.filter(({ ip }) => !swarm.network.isBlocked(ip, victim.ip))
  assert(witnesses.length === connected.length - 1, 'all its peers must reach a running worker')
  swarm.cutPower(victim)
  const tookMs = await swarm.simulation.runUntil(
    `every node has noticed that ${victim.name} is dead`,
    () => !witnesses.some((node) => reaches(node, victim)),
    DETECTION_TIMEOUT_MS,
  )
  assert(swarm.counters.falseAlarms === 0, 'only the dead worker may become unreachable')
  return tookMs
}

export async function killLeader(swarm: SimulatedSwarm): Promise<number> {
  swarm.cutPower(defined(swarm.leader, 'the leader'))
  return untilAll(swarm, { followsLeader })
}

/** Returns the time until the workers have lost the managers and all reach each other. */
async function cutOffManagers(swarm: SimulatedSwarm): Promise<number> {
  const { managers } = swarm
  const workers = swarm.workers.filter(({ member }) => member !== undefined)
  const addresses = new Set(managers.map(({ ip }) => ip))
  swarm.network.partition((from, to) => addresses.has(from) !== addresses.has(to))
  const lostMs = await until(swarm, 'no worker reaches a manager', () =>
    workers.every((worker) => !managers.some((manager) => reaches(worker, manager))),
  )
  return lostMs + (await untilConnected(swarm, workers))
}

async function reconnectManagers(swarm: SimulatedSwarm): Promise<number> {
  swarm.network.partition()
  return untilRecovered(swarm)
}

async function restartDeadNodes(swarm: SimulatedSwarm): Promise<number> {
  const { simulation, nodes } = swarm
  const boots = nodes.filter(({ member }) => member === undefined).map((node) => node.boot())
  await simulation.complete('the dead nodes have started', Promise.all(boots), TIMEOUT_MS)
  return untilRecovered(swarm)
}

async function rebootAll(swarm: SimulatedSwarm): Promise<number> {
  const { simulation, nodes, managers, rng } = swarm
  const startMs = simulation.nowMs
  for (const node of nodes) swarm.cutPower(node)
  const boots = nodes.map(async (node) => {
    const delayMs = rng.between(managers.includes(node) ? BOOT_SPREAD_MS / 2 : 0, BOOT_SPREAD_MS)
    await new Promise<void>((resolve) => simulation.after(delayMs, resolve))
    await node.boot()
  })
  await simulation.complete('all nodes have started', Promise.all(boots), TIMEOUT_MS)
  await untilRecovered(swarm)
  return simulation.nowMs - startMs
}

async function untilRecovered(swarm: SimulatedSwarm): Promise<number> {
  const tookMs = await untilAll(swarm, { followsLeader, isReady, runsService })
  return tookMs + (await untilConnected(swarm, swarm.running))
}

export function until(
  swarm: SimulatedSwarm,
  subject: string,
  condition: () => boolean,
): Promise<number> {
  return swarm.simulation.runUntil(subject, condition, TIMEOUT_MS)
}

/** Waits until each of `nodes` reaches all the others at the same moment. */
function untilConnected(swarm: SimulatedSwarm, nodes: readonly SimulatedNode[]): Promise<number> {
  const lacksPeer = (node: SimulatedNode): boolean =>
    nodes.some((other) => other !== node && !reaches(node, other))
  // Checking every pair is slow, so ask the node that failed the last check first.
  let straggler: SimulatedNode | undefined
  return until(swarm, 'the nodes reach each other', () => {
    if (straggler === undefined || !lacksPeer(straggler)) straggler = nodes.find(lacksPeer)
    return straggler === undefined
  })
}

function reaches({ member }: SimulatedNode, { id }: SimulatedNode): boolean {
  return member?.mesh.peer(id)?.reachable === true
}

export function leaderOf(swarm: SimulatedSwarm): SwarmMember {
  return defined(swarm.leader?.member, 'the leader')
}

type Check = (node: SimulatedNode, leader: SwarmMember) => boolean

const followsLeader: Check = ({ member }, leader) => member?.raft.leader === leader.nodeId

const isReady: Check = ({ id }, { store }) => store.get('nodes', id)?.status.state === 'ready'

/** Whether the node runs exactly one task, and the leader agrees. */
const runsService: Check = ({ swarm }, { store }) => {
  const [id = '', ...others] = swarm.attachment?.running ?? []
  const task = store.get('tasks', id)
  return others.length === 0 && task?.status.state === 'running' && task.desiredState === 'running'
}

/** Waits until there is exactly one leader and every running node passes all the checks. */
async function untilAll(swarm: SimulatedSwarm, checks: Record<string, Check>): Promise<number> {
  let problem: string | undefined
  const findProblem = (): string | undefined => {
    const leader = swarm.leader?.member
    if (leader === undefined) return 'there is not exactly one leader'
    for (const [name, check] of Object.entries(checks)) {
      const node = swarm.running.find((candidate) => !check(candidate, leader))
      if (node !== undefined) return `${node.name} fails the check ${name}`
    }
    return undefined
  }
  try {
    return await until(
      swarm,
      'all nodes are healthy',
      () => (problem = findProblem()) === undefined,
    )
  } catch (cause) {
    throw new Error(problem, { cause })
  }
}
