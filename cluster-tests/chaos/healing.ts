/**
 * Waits for the swarm to recover once all faults have ended. The test acts as an operator would,
 * but only where the documentation says that Skein needs one.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ChangeFrame } from '../../src/api/changes/change-json.ts'
import type { Problem } from '../../src/api/problems/problem.ts'
import { errorText } from '../../src/base/errors.ts'
import { STANDBY_BOOT_WAIT_MS } from '../../src/store/takeover-rule.ts'
import { activateNodes, admit, create, deployVersion, loadImage, releaseHolds } from './commands.ts'
import {
  checkFloatingAddress,
  checkTasks,
  compareWithReality,
  erasedRows,
  lostChanges,
  unfinishedWork,
} from './invariants.ts'
import type { Machine } from '../harness/machine.ts'
import { checkPair, isUnintended, requireNone } from './monitor.ts'
import { describeRows, type Rows } from './rows.ts'
import { IMAGES, JOB, PAIRED } from './workloads.ts'
import { FLOATING_ADDRESS, Violation, type World } from './world.ts'

const TIMEOUT_MS = 240_000
/** A task whose container was killed twice must stay up for as long as this to count as stable. */
const CRASH_LOOP_MS_MAX = 600_000
const POLL_MS = 1_500
/** A longer wait adds what it is waiting for to the history at this interval. */
const PROGRESS_MS = 30_000
const FLOATING_LABEL = 'skein.floating-ip'
const REPORTS_LOSS = new Set(['volume-moved', 'volume-diverged', 'standby-data-kept'])

/** Waits until `probe` finds no discrepancy. */
export async function eventually(
  world: World,
  invariant: string,
  probe: () => Promise<readonly string[]>,
  timeoutMs = TIMEOUT_MS,
): Promise<void> {
  const startMs = performance.now()
  let limitMs = timeoutMs
  for (let notedMs = startMs; ; await sleep(POLL_MS)) {
    const found = await probe().catch((error: unknown) => {
      if (error instanceof Violation) throw error
      return [errorText(error)]
    })
    if (found.length === 0) return
    if (found.some((text) => text.startsWith('crash-loop:')))
      limitMs = timeoutMs + CRASH_LOOP_MS_MAX
    if (performance.now() - startMs > limitMs) throw new Violation(invariant, found)
    if (performance.now() - notedMs < PROGRESS_MS) continue
    notedMs = performance.now()
    for (const text of found.slice(0, 4)) world.note(`  waiting: ${text}`)
  }
}

export async function heal(world: World): Promise<void> {
  const manager = world.machine(0)
  await eventually(world, 'every node returns to the swarm', () => restoreMembers(world))
  if (world.hasLostNode) for (const image of IMAGES) await loadImage(world, manager, image)
  const probe = async (): Promise<string[]> => {
    const replica = await manager.replica()
    await undoCommands(world, manager, replica)
    await labelNewNodes(world, manager, replica)
    const problems = (await manager.status()).Problems.filter(isUnintended)
    for (const problem of problems) await followAdvice(world, manager, problem)
    if (problems.length === 0) return checkConvergence(world)
    return [...problems.map(describeProblem), ...checkTasks(world, await manager.replica())]
  }
  // A standby that has booted waits for a primary that may be gone for good.
  const timeoutMs = TIMEOUT_MS + (world.hasLostNode ? STANDBY_BOOT_WAIT_MS : 0)
  await eventually(world, 'the swarm converges on every acknowledged change', probe, timeoutMs)
  requireNone('no write is overwritten or deleted', erasedRows(world))
  world.disturbances.onHealed()
  world.removed.clear()
  world.hasLostNode = false
  for (const rows of world.databases) rows.hasLostDisk = false
}

/** Joins the machines that have left the swarm or lost their disk. */
async function restoreMembers(world: World): Promise<string[]> {
  const replicas = await Promise.all(world.machines.map((machine) => machine.replica()))
  const manager = replicas.findIndex(
    ({ Source, Freshness }) => Source?.IsManager === true && Freshness.IsCurrent,
  )
  if (manager < 0) return ['no manager has a leader']
  const absent: string[] = []
  for (const [index, { Source, Freshness }] of replicas.entries()) {
    if (Freshness.IsCurrent) continue
    absent.push(`${Source?.Name} is ${Source?.State}, and does not follow the leader`)
    if (Source?.State === 'inactive' && world.hasLostNode) {
      await admit(world, world.machine(manager), world.machine(index))
    }
  }
  return absent
}

interface ServiceJson {
  readonly Spec: {
    readonly Name: string
    readonly TaskTemplate: { readonly ContainerSpec: { readonly Env?: readonly string[] } }
  }
  readonly UpdateStatus?: { readonly State: string }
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
    if (isBroken && UpdateStatus?.State !== 'updating')
      await deployVersion(world, manager, Spec.Name)
  }
}

async function labelNewNodes(
  world: World,
  manager: Machine,
  { Nodes }: ChangeFrame,
): Promise<void> {
  const label = ['--label-add', `${FLOATING_LABEL}=${FLOATING_ADDRESS}/24`]
  for (const { Name, Labels } of Nodes?.Put ?? []) {
    if (!(FLOATING_LABEL in Labels)) await world.attempt(manager, 'node', 'update', ...label, Name)
  }
}

async function followAdvice(world: World, manager: Machine, problem: Problem): Promise<void> {
  const { Kind, Subject, Reason } = problem
  const rows = world.databases.find(({ workload }) => workload.name === Subject)
  const advise = (...args: readonly string[]): Promise<boolean> => {
    world.note(`  ${describeProblem(problem)}`)
    return world.attempt(manager, ...args)
  }
  if (Kind === 'rollout-failed') {
    world.note(`  ${describeProblem(problem)}`)
    await deployVersion(world, manager, Subject)
  } else if (Kind === 'job-failed') await advise('service', 'run', '-d', JOB)
  else if (Kind === 'upgrade-stopped') await advise('swarm', 'upgrade', '-d', '--retry')
  else if (Kind === 'task-held') {
    const held = world.machines.filter(({ name }) => Reason.includes(` on ${name}`))
    await releaseHolds(world, held)
  } else if (Subject === PAIRED) {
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
    ...(await checkFloatingAddress(world, replica)),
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
