/**
 * A drill aims a fault at the pair of a healed swarm. It has only one correct outcome, whereas
 * overlapping random faults give a standby many valid reasons to wait or to take over.
 */
import { rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { defined } from '../../src/base/assert.ts'
import type { Random } from '../../src/base/random.ts'
import { fetchText } from '../harness/http.ts'
import type { Machine } from '../harness/machine.ts'
import { untilNewCopy } from '../harness/pairs.ts'
import { readText, type Container } from '../harness/processes.ts'
import { STEP_TIMEOUT_MS, untilWritten, whileWriting } from './clients.ts'
import { inject, recover } from './faults.ts'
import { heal } from './healing.ts'
import type { Roles } from './pair.ts'
import { MANAGERS, type DrillKind, type FaultKind } from './plan.ts'
import { describeRows } from './rows.ts'
import { eventually, requireNone } from './violations.ts'
import { PAIRED, TAKEOVER_DELAY_MS } from './workloads.ts'
import type { World } from './world.ts'

/** Outlasts the takeover delay, and the time until the leader marks a node as down. */
const RESTRAINT_MS = TAKEOVER_DELAY_MS + 12_000
const POLL_MS = 500
/** The branch that must win gets this many times the other's new rows, and some more. */
const LEAD_FACTOR = 5
const LEAD_ROWS = 100

/** Returns the machine that must run the task from now on. */
type Drill = (world: World, roles: Roles) => Promise<Machine>

const DRILLS: Readonly<Record<DrillKind, Drill>> = {
  async 'cut-primary'(world, roles) {
    await expectTakeover(world, roles, 'cut-power')
    await step(world, 'the floating address leads to the standby', async () => {
      const address = world.floatingAddress(roles.standby.name)
      const answer = await fetchText(address, world.pair.rows.workload.port ?? 0)
      return answer === PAIRED ? [] : [answer]
    })
    return useMost(world, roles.standby)
  },
  async 'cut-primary-without-quorum'(world, roles) {
    await isolateOtherManagers(world, roles)
    await expectTakeover(world, roles, 'cut-power')
    return useMost(world, roles.standby)
  },
  async 'unplug-primary'(world, roles) {
    await expectTakeover(world, roles, 'unplug')
    return useMost(world, roles.standby)
  },
  async 'cut-off-primary'(world, roles) {
    await expectTakeover(world, roles, 'cut-off-switch')
    return useMost(world, roles.standby)
  },
  async 'cut-off-standby'(world, { primary, standby }) {
    await inject(world, 'cut-off-switch', standby)
    // The standby cannot tell this from the primary's death, so it may take over.
    await sleep(RESTRAINT_MS)
    return useMost(world, primary)
  },
  async 'cut-in-turn'(world, roles) {
    // A leader would tell the primary about the takeover.
    await isolateOtherManagers(world, roles)
    await expectTakeover(world, roles, 'cut-power')
    await inject(world, 'cut-power', roles.standby)
    await recover(roles.primary, world)
    return useMost(world, roles.primary)
  },
  async 'reboot-alone'(world, roles) {
    await expectTakeover(world, roles, 'cut-power')
    await inject(world, 'cut-power', roles.standby)
    await recover(roles.standby, world)
    return useMost(world, roles.standby)
  },
  async 'kill-primary-daemon'(world, { primary }) {
    await inject(world, 'kill-daemon', primary)
    await expectNoStart(world, primary, 'a missing daemon alone causes no takeover')
    // A daemon that dies during a copy leaves the container frozen.
    if (world.pair.isServing(primary)) await write(world, primary)
    return primary
  },
  async 'unplug-standby'(world, { primary, standby }) {
    await inject(world, 'unplug', standby)
    await expectNoStart(world, primary, 'a standby without a network does not take over')
    await write(world, primary)
    return primary
  },
  async 'cut-both'(world, { primary, standby }) {
    await write(world, primary)
    await Promise.all([standby, primary].map((machine) => inject(world, 'cut-power', machine)))
    await recover(standby, world)
    await expectNoStart(world, primary, 'a standby that boots first waits for its primary')
    return primary
  },
  async 'empty-copy'(world, { primary, standby }) {
    await untilCopied(world, { primary, standby })
    const cut = inject(world, 'cut-power', primary)
    rmSync(standby.path('volumes', PAIRED, 'rows'))
    await cut
    await expectNoStart(world, primary, 'a standby never starts empty')
    return primary
  },
  async 'requested-takeover'(world, { primary, standby }) {
    await untilCopied(world, { primary, standby })
    await write(world, primary)
    await world.must(standby, 'task', 'take-over', PAIRED)
    requireRows(world, standby, world.pair.rows.expected(), 'a requested takeover loses no row')
    return standby
  },
}

/** Clients keep writing during the drill, and while its faults end. */
export async function runDrill(world: World, kind: DrillKind, random: Random): Promise<void> {
  const { pair } = world
  const roles = pair.roles()
  const version = versionOf(defined(pair.containers(roles.primary)[0], 'a running task'))
  world.note(`== DRILL ${kind}: primary ${roles.primary.name}, standby ${roles.standby.name}`)
  const clients = { databases: [pair.rows], random }
  const winner = await whileWriting(world, clients, DRILLS[kind](world, roles))
  const served = pair.rows.on(winner).intersection(pair.rows.expected())
  // The leader updates a standby last, so it may have taken over with an outdated spec.
  const upToDate = pair.containers(winner).filter((container) => versionOf(container) === version)
  world.note(`== healing, with ${upToDate.length} up-to-date tasks on ${winner.name}`)
  await whileWriting(world, clients, recoverAll(world))
  await heal(world)
  requireRows(
    world,
    pair.roles().primary,
    served,
    'the rows that clients were using stay in service',
  )
  const pids = pair.containers(winner).map(({ pid }) => pid)
  const ended = upToDate.filter(({ pid }) => !pids.includes(pid))
  requireNone('healing neither moves nor restarts the task', [
    ...(pids.length === 0 ? [`${PAIRED} does not run on ${winner.name}`] : []),
    ...ended.map(({ env }) => `task ${env.get('TASK')} has ended`),
  ])
  world.counts.drills += 1
}

export async function recoverAll(world: World): Promise<void> {
  for (const machine of world.machines) await recover(machine, world)
}

async function isolateOtherManagers(world: World, { primary, standby }: Roles): Promise<void> {
  const others = world.machines.filter((machine) => machine !== primary && machine !== standby)
  for (const machine of others.filter(({ index }) => MANAGERS.includes(index)))
    await inject(world, 'isolate', machine)
}

/** Writes a row just before the fault and another after the takeover, so that the data diverges. */
async function expectTakeover(world: World, roles: Roles, fault: FaultKind): Promise<void> {
  const { pair } = world
  const copied = await untilCopied(world, roles)
  await write(world, roles.primary)
  const before = pair.turns
  await inject(world, fault, roles.primary)
  await step(world, 'the standby takes over', () => {
    const hasTakenOver = pair.turns > before && pair.containers(roles.standby).length > 0
    return Promise.resolve(hasTakenOver ? [] : [`${roles.standby.name} has not taken over`])
  })
  requireRows(world, roles.standby, copied, 'no row older than the last copy is lost')
  await write(world, roles.standby)
}

/** Writes to a machine until its branch has clearly been used most, and returns that machine. */
async function useMost(world: World, machine: Machine): Promise<Machine> {
  const { rows } = world.pair
  const others = world.pair.members().filter((member) => member !== machine)
  const theirs = new Set(others.flatMap((other) => [...rows.on(other)]))
  const wanted = LEAD_FACTOR * theirs.difference(rows.on(machine)).size + LEAD_ROWS
  do await write(world, machine)
  while (rows.on(machine).difference(theirs).size < wanted)
  return machine
}

/** Checks for a while that no machine but the primary starts the task. */
async function expectNoStart(world: World, primary: Machine, invariant: string): Promise<void> {
  for (let waitedMs = 0; waitedMs < RESTRAINT_MS; waitedMs += POLL_MS) {
    await sleep(POLL_MS)
    const nodes = world.pair.containers().map(({ env }) => env.get('NODE'))
    requireNone(
      invariant,
      nodes.flatMap((node) => (node === primary.name ? [] : `${PAIRED} runs on ${node}`)),
    )
  }
}

/** Writes a row, waits until `status` shows a later copy, and returns the rows before it. */
async function untilCopied(world: World, { primary, standby }: Roles): Promise<Set<number>> {
  await write(world, primary)
  const written = world.pair.rows.expected()
  await untilNewCopy(standby, PAIRED)
  return written
}

function write(world: World, through: Machine): Promise<number> {
  return untilWritten(world, world.pair.rows, through)
}

function requireRows(
  world: World,
  machine: Machine,
  rows: ReadonlySet<number>,
  invariant: string,
): void {
  const lost = rows.difference(world.pair.rows.on(machine))
  requireNone(invariant, lost.size === 0 ? [] : [`${machine.name} lacks ${describeRows(lost)}`])
}

function step(world: World, invariant: string, probe: () => Promise<string[]>): Promise<void> {
  return eventually(world, invariant, probe, STEP_TIMEOUT_MS)
}

/** Every update in the test changes one of these values. */
function versionOf({ pid, env }: Container): string {
  return [
    env.get('VERSION'),
    env.get('BROKEN'),
    readText(`/proc/${pid}/root/run/secrets/key`),
  ].join()
}
