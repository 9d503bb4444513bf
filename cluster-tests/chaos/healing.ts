/**
 * Waits for the swarm to recover once all faults have ended. The test acts as an operator would,
 * but only where the documentation says that Skein needs one.
 */
import type { ChangeFrame } from '../../src/api/changes/change-json.ts'
import type { Problem } from '../../src/api/problems/problem.ts'
import { STANDBY_BOOT_WAIT_MS } from '../../src/store/takeover-rule.ts'
import { findManager, restoreManagers } from './combined/managers.ts'
import {
  activateNodes,
  admit,
  create,
  deployVersion,
  labelNodes,
  loadImage,
  releaseHolds,
  type ServiceJson,
} from './commands.ts'
import {
  checkFloatingAddresses,
  checkTasks,
  compareWithReality,
  erasedRows,
  lostChanges,
  unfinishedWork,
} from './invariants.ts'
import type { Machine } from '../harness/machine.ts'
import { checkPair, isUnintended } from './monitor.ts'
import { describeRows, type Rows } from './rows.ts'
import { TIMEOUT_MS, Violation, eventually, requireNone } from './violations.ts'
import { IMAGES, JOB, PAIRED } from './workloads.ts'
import type { World } from './world.ts'

const REPORTS_LOSS = new Set(['volume-moved', 'volume-diverged', 'standby-data-kept'])

export async function heal(world: World): Promise<void> {
  const manager = world.machine(0)
  await eventually(world, 'every node returns to the swarm', () => restoreMembers(world))
  if (!world.isPairOnly) await restoreManagers(world)
  if (world.hasLostNode) for (const image of IMAGES) await loadImage(world, manager, image)
  const probe = async (): Promise<string[]> => {
    const replica = await manager.replica()
    await undoCommands(world, manager, replica)
    await labelNodes(world, manager)
    const problems = (await manager.status()).Problems.filter(isUnintended)
    for (const problem of problems) await followAdvice(world, manager, problem)
    const pending = problems.map(describeProblem)
    for (const feature of world.features) pending.push(...(await feature.settle(manager, problems)))
    if (pending.length === 0) return checkConvergence(world)
    return [...pending, ...checkTasks(world, await manager.replica())]
  }
  // A standby that has booted waits for a primary that may be gone for good.
  const timeoutMs = TIMEOUT_MS + (world.hasLostNode ? STANDBY_BOOT_WAIT_MS : 0)
  await eventually(world, 'the swarm converges on every acknowledged change', probe, timeoutMs)
  const misdirected = world.databases.flatMap((rows) => rows.misdirected)
  requireNone('a port leads only to its own service', misdirected)
  requireNone('no write is overwritten or deleted', erasedRows(world))
  world.disturbances.onHealed()
  world.removed.clear()
  world.hasLostNode = false
  for (const rows of world.databases) rows.hasLostDisk = false
}

/** Joins the machines that have left the swarm or lost their disk. */
async function restoreMembers(world: World): Promise<string[]> {
  const replicas = await Promise.all(world.machines.map((machine) => machine.replica()))
  const manager = await findManager(world)
  const absent: string[] = []
  for (const [index, { Source, Freshness }] of replicas.entries()) {
    if (Freshness.IsCurrent) continue
    absent.push(`${Source?.Name} is ${Source?.State}, and does not follow the leader`)
    if (Source?.State === 'inactive' && world.hasLostNode) {
      await admit(world, manager, world.machine(index))
    }
  }
  return absent
}

/** Ends drains, creates removed services again, and fixes those that were broken on purpose. */
async function undoCommands(world: World, manager: Machine, replica: ChangeFrame): Promise<void> {
  if (replica.Nodes?.Put?.some(({ Availability }) => Availability === 'drain') === true) {
    await activateNodes(world, manager)
  }
  const services = await manager.call<readonly ServiceJson[]>('GET', '/services')
  for (const name of world.removed.difference(new Set(services.map(({ Spec }) => Spec.Name)))) {
    await create(world, manager, name)
  }
  for (const { Spec, UpdateStatus } of services) {
    const isBroken = Spec.TaskTemplate.ContainerSpec.Env?.includes('BROKEN=1') === true
    if (isBroken && isWorkload(world, Spec.Name) && UpdateStatus?.State !== 'updating')
      await deployVersion(world, manager, Spec.Name)
  }
}

/** The features look after their own services. */
function isWorkload({ workloads }: World, service: string): boolean {
  return workloads.some(({ name }) => name === service)
}

/** Returns a function that runs a command, after adding its reason to the history. */
function adviser(world: World, manager: Machine, problem: Problem) {
  return (...args: readonly string[]): Promise<boolean> => {
    world.note(`  ${describeProblem(problem)}`)
    return world.attempt(manager, ...args)
  }
}

async function followAdvice(world: World, manager: Machine, problem: Problem): Promise<void> {
  const { Kind, Subject, Reason } = problem
  const advise = adviser(world, manager, problem)
  if (Kind === 'rollout-failed') {
    if (!isWorkload(world, Subject)) return
    world.note(`  ${describeProblem(problem)}`)
    await deployVersion(world, manager, Subject)
  } else if (Kind === 'job-failed' && Subject === JOB) await advise('service', 'run', '-d', JOB)
  else if (Kind === 'upgrade-stopped') await advise('swarm', 'upgrade', '-d', '--retry')
  else if (Kind === 'task-held') {
    const held = world.machines.filter(({ name }) => Reason.includes(` on ${name}`))
    await releaseHolds(world, held)
  } else await chooseData(world, manager, problem)
}

async function chooseData(world: World, manager: Machine, problem: Problem): Promise<void> {
  const { Kind, Subject } = problem
  const rows = world.databases.find(({ workload }) => workload.name === Subject)
  const advise = adviser(world, manager, problem)
  if (Subject === PAIRED) {
    const flags = await choosePairData(world, manager, problem)
    if (flags !== undefined) await advise('service', 'accept-volumes', ...flags, Subject)
  } else if (Kind === 'volume-missing' && rows?.hasLostDisk === true) {
    if (await advise('service', 'accept-volumes', '--start-empty', Subject)) {
      acceptLoss(world, rows, rows.expected())
    }
  } else if (REPORTS_LOSS.has(Kind) && rows !== undefined) {
    // Until the old task has stopped, the port may still lead to the old data.
    const found = await compareWithReality(world, await manager.replica())
    if (found.some((text) => text.startsWith(`${Subject} `) && !text.includes('lost data'))) return
    acceptLoss(world, rows, await rows.missing(manager))
    await advise('service', 'accept-volumes', Subject)
  }
}

/** Returns the flags for `accept-volumes`, or undefined while the pair can recover by itself. */
async function choosePairData(
  world: World,
  manager: Machine,
  { Kind, Advice }: Problem,
): Promise<string[] | undefined> {
  const { pair, machines } = world
  const { rows } = pair
  const { Standbys: [standby] = [], Problems } = await manager.status()
  const problems = Problems.filter(({ Subject }) => Subject === PAIRED)
  if (!problems.some((problem) => problem.Kind === Kind)) return undefined
  if (Kind === 'volume-missing' && rows.hasLostDisk) {
    if (standby?.State === 'ready' || standby?.State === 'taking over') return undefined
    const holder = machines.find(({ name }) => Advice.includes(`--node ${name} `))
    rows.forgetLostCopies()
    acceptLoss(world, rows, rows.expected().difference(holder ? rows.on(holder) : new Set()))
    return holder ? ['--node', holder.name] : ['--start-empty']
  }
  if (!REPORTS_LOSS.has(Kind) || (await pair.unsettled(manager)).length > 0) return undefined
  checkPair(world)
  const missing = await rows.missing(manager)
  const reported = rows.reportedIn(problems.map(({ Reason }) => Reason).join(' '), machines)
  if (!missing.isSubsetOf(reported)) {
    const unreported = describeRows(missing.difference(reported))
    throw new Error(
      `${unreported} are in no reported volume: ${problems.map(describeProblem).join('; ')}`,
    )
  }
  acceptLoss(world, rows, missing)
  return []
}

function acceptLoss(world: World, rows: Rows, lost: ReadonlySet<number>): void {
  requireNone('no write is overwritten or deleted', erasedRows(world))
  const promised = rows.acceptLoss(lost)
  if (promised.size === 0) return
  throw new Violation('no acknowledged row is lost', [
    `${rows.workload.name} lacks ${describeRows(promised)}`,
  ])
}

async function checkConvergence(world: World): Promise<string[]> {
  const replicas = await Promise.all(world.machines.map((machine) => machine.replica()))
  const replica = await world.machine(0).replica()
  const pending = [...unfinishedWork(replica), ...lostChanges(world, replicas)]
  if (pending.length > 0) return pending
  const found = [
    ...(await compareWithReality(world, replica)),
    ...(await world.pair.unsettled(world.machine(0))),
    ...(await checkFloatingAddresses(world, replica)),
  ]
  if (found.length > 0) return found
  for (const machine of world.machines) {
    const { code, stdout } = await world.ask(machine, 'status', '--check')
    if (code !== 0) return [`status --check fails on ${machine.name}:\n${stdout}`]
  }
  return []
}

function describeProblem({ Kind, Subject, State, Reason }: Problem): string {
  return `${Kind}: ${Subject} ${State}: ${Reason}`
}
