/**
 * A drill aims a fault at the pair of a healed swarm. It has only one correct outcome, whereas
 * overlapping random faults give a standby many valid reasons to wait or to take over.
 */
import { rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { defined } from '../../src/base/assert.ts'
import { fetchText } from '../harness/http.ts'
import type { Machine } from '../harness/machine.ts'
import { readText, type Container } from '../harness/processes.ts'
import { isolate, recover } from './faults.ts'
import { eventually, heal } from './healing.ts'
import { requireNone } from './monitor.ts'
import type { Roles } from './pair.ts'
import { MANAGERS, type DrillKind } from './plan.ts'
import { describeRows } from './rows.ts'
import { PAIRED, TAKEOVER_DELAY_MS } from './workloads.ts'
import { FLOATING_ADDRESS, type World } from './world.ts'

/** Shorter than a standby's wait for a partner that it believes to be up. */
const STEP_TIMEOUT_MS = 90_000
/** Outlasts the takeover delay, and the time until the leader marks a node as down. */
const RESTRAINT_MS = TAKEOVER_DELAY_MS + 12_000
const POLL_MS = 500
/** `DataTakenAt` is rounded to this. */
const ROUNDING_MS = 1_000

/** Returns the machine that must run the task from now on. */
type Drill = (world: World, roles: Roles) => Promise<Machine>

const DRILLS: Readonly<Record<DrillKind, Drill>> = {
  async 'cut-primary'(world, roles) {
    await expectTakeover(world, roles, () => roles.primary.cutPower())
    await step(world, 'the floating address leads to the standby', async () => {
      const answer = await fetchText(FLOATING_ADDRESS, world.pair.rows.workload.port ?? 0)
      return answer === PAIRED ? [] : [answer]
    })
    return roles.standby
  },
  async 'cut-primary-without-quorum'(world, roles) {
    for (const manager of MANAGERS.map((index) => world.machine(index)))
      if (manager !== roles.primary && manager !== roles.standby) isolate(manager, world)
    await expectTakeover(world, roles, () => roles.primary.cutPower())
    return roles.standby
  },
  async 'unplug-primary'(world, roles) {
    await expectTakeover(world, roles, () => roles.primary.setCable('down'))
    return roles.standby
  },
  async 'unplug-standby'(world, { primary, standby }) {
    standby.setCable('down')
    await expectNoStart(world, primary, 'a standby without a network does not take over')
    await write(world, primary)
    return primary
  },
  async 'cut-both'(world, { primary, standby }) {
    await write(world, primary)
    await Promise.all([standby.cutPower(), primary.cutPower()])
    await standby.start()
    await expectNoStart(world, primary, 'a standby that boots first waits for its primary')
    return primary
  },
  async 'empty-copy'(world, { primary, standby }) {
    await untilCopied(world, { primary, standby })
    const cut = primary.cutPower()
    rmSync(standby.path('volumes', PAIRED, 'rows'))
    await cut
    await expectNoStart(world, primary, 'a standby never starts empty')
    return primary
  },
  async 'hand-over'(world, { primary, standby }) {
    await untilCopied(world, { primary, standby })
    await write(world, primary)
    await world.must(standby, 'task', 'take-over', PAIRED)
    requireRows(world, standby, world.pair.rows.expected(), 'a hand-over loses no row')
    return standby
  },
}

export async function runDrill(world: World, kind: DrillKind): Promise<void> {
  const { pair } = world
  const roles = pair.roles()
  const version = versionOf(defined(pair.containers(roles.primary)[0], 'a running task'))
  world.note(`== DRILL ${kind}: primary ${roles.primary.name}, standby ${roles.standby.name}`)
  const winner = await DRILLS[kind](world, roles)
  // The leader updates a standby last, so it may have taken over with an outdated spec.
  const upToDate = pair.containers(winner).filter((container) => versionOf(container) === version)
  world.note(`== healing, with ${upToDate.length} up-to-date tasks on ${winner.name}`)
  for (const machine of world.machines) {
    await recover(machine, world)
    machine.setCable('up')
  }
  await heal(world)
  const pids = pair.containers(winner).map(({ pid }) => pid)
  const ended = upToDate.filter(({ pid }) => !pids.includes(pid))
  requireNone('healing neither moves nor restarts the task', [
    ...(pids.length === 0 ? [`${PAIRED} does not run on ${winner.name}`] : []),
    ...ended.map(({ env }) => `task ${env.get('TASK')} has ended`),
  ])
  world.counts.drills += 1
}

/** Writes a row just before the fault and another after the takeover, so that the data diverges. */
async function expectTakeover(
  world: World,
  roles: Roles,
  fail: () => Promise<void> | void,
): Promise<void> {
  const { pair } = world
  const copied = await untilCopied(world, roles)
  await write(world, roles.primary)
  const before = pair.takeovers
  world.note(`FAULT ${roles.primary.name}`)
  await fail()
  await step(world, 'the standby takes over', () => {
    const hasTakenOver = pair.takeovers > before && pair.containers(roles.standby).length > 0
    return Promise.resolve(hasTakenOver ? [] : [`${roles.standby.name} has not taken over`])
  })
  requireRows(world, roles.standby, copied, 'no row older than the last copy is lost')
  await write(world, roles.standby)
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

/** Writes a row, waits until `status` shows a later copy, and returns the expected rows. */
async function untilCopied(world: World, { primary, standby }: Roles): Promise<Set<number>> {
  await write(world, primary)
  const writtenMs = Date.now()
  await step(world, 'the standby gets new copies', async () => {
    const [shown] = (await standby.status()).Standbys ?? []
    const isNewer = Date.parse(shown?.DataTakenAt ?? '') > writtenMs + ROUNDING_MS
    return isNewer && shown?.State === 'ready' ? [] : [JSON.stringify(shown)]
  })
  return world.pair.rows.expected()
}

function write(world: World, through: Machine): Promise<void> {
  const { rows } = world.pair
  const before = rows.acknowledged.size
  return step(world, 'the running task accepts rows', async () => {
    rows.startWrite(through)
    await rows.finishWrites()
    return rows.acknowledged.size > before ? [] : [`writes through ${through.name} fail`]
  })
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
