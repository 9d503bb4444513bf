/** Runs one seed's plan against real daemons. */
import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { errorText } from '../../src/base/errors.ts'
import { seededRandom } from '../../src/base/random.ts'
import type { Machine } from '../harness/machine.ts'
import type { TestBuild } from '../harness/test-builds.ts'
import { whileRepeating, whileWriting } from './clients.ts'
import { runFeatureDrill } from './combined/drills.ts'
import { servicesOf } from './combined/gated-stack.ts'
import { enableReplacement } from './combined/managers.ts'
import { COMMANDS, admit, create, createMarker, labelNodes } from './commands.ts'
import { runDrill } from './drills.ts'
import { inject, recover } from './faults.ts'
import { heal } from './healing.ts'
import { StatusMonitor, checkPair, checkSafety } from './monitor.ts'
import {
  DRILL_KINDS,
  FEATURE_DRILL_KINDS,
  PAIR_DRILL_KINDS,
  TRANSFERS,
  planPairRun,
  planRotation,
  planRun,
  type Step,
} from './plan.ts'
import { removeEverything } from './removal.ts'
import { requireNone } from './violations.ts'
import { IMAGES, KIOSK, NETWORK, SECRETS, SHOP, TILL } from './workloads.ts'
import { World } from './world.ts'

const MONITOR_INTERVAL_MS = 4_000
const PAIR_INTERVAL_MS = 1_000
/** The part of each image that no other image has. */
const IMAGE_CONTENT_BYTES = 2 ** 20

export interface FaultTestOptions {
  readonly seed: number
  readonly faults: number
  /** Whether the swarm consists of two machines and the service with a standby. */
  readonly isPairOnly: boolean
  readonly release: TestBuild
}

/** Returns true if every invariant held. */
export async function runFaultTest(
  options: FaultTestOptions,
  interrupted: Promise<never>,
): Promise<boolean> {
  const world = new World(options.release, options)
  const monitors = world.machines.map((machine) => new StatusMonitor(world, machine))
  const checks = [
    () => checkSafety(world),
    () => world.backups.observe(),
    ...monitors.map((monitor) => () => monitor.check()),
  ]
  try {
    const work = whileRepeating([() => checkPair(world)], PAIR_INTERVAL_MS, runPlan(world, options))
    await Promise.race([whileRepeating(checks, MONITOR_INTERVAL_MS, work), interrupted])
    checkSafety(world)
    world.note(`passed: ${summarise(world)}`)
    if (!options.isPairOnly) for (const line of world.tally.lines()) world.note(`  ${line}`)
    return true
  } catch (error) {
    world.note(errorText(error))
    world.hasEnded = true
    if (process.connected) await saveState(world)
    return false
  } finally {
    for (const machine of world.machines) await machine.cutPower()
  }
}

async function runPlan(
  world: World,
  { seed, faults, isPairOnly }: FaultTestOptions,
): Promise<void> {
  const random = seededRandom(seed)
  await setUp(world)
  const rounds = (isPairOnly ? planPairRun : planRun)(seed, faults)
  const drills = isPairOnly ? PAIR_DRILL_KINDS : DRILL_KINDS
  for (const [index, steps] of rounds.entries()) {
    world.note(`== round ${index + 1} of ${rounds.length}`)
    const rotate = <K extends string>(kinds: readonly K[]): K[] =>
      isPairOnly ? [] : planRotation([kinds], seed, index)
    for (const transfer of rotate(TRANSFERS)) await world.largeVolumes.outgrow(transfer)
    await whileWriting(world, { databases: world.databases, random }, runSteps(world, steps))
    world.note('== healing')
    await heal(world)
    for (const kind of rotate(FEATURE_DRILL_KINDS)) await runFeatureDrill(world, kind, random)
    for (const kind of planRotation(drills, seed, index)) await runDrill(world, kind, random)
  }
  const empty = world.databases.filter(({ acknowledged }) => acknowledged.size === 0)
  requireNone(
    'every database accepts rows',
    empty.map(({ workload }) => workload.name),
  )
  world.note('== removal')
  await removeEverything(world)
}

async function setUp(world: World): Promise<void> {
  const manager = world.machine(0)
  world.hosts.attachSandbox()
  await world.startLog.listen()
  for (const [index, tag] of IMAGES.entries()) {
    const content = seededRandom(index).bytes(IMAGE_CONTENT_BYTES)
    await makeDemoImage({ output: world.path(tag), tag, content })
  }
  await Promise.all(world.machines.map((machine) => machine.start()))
  await world.must(manager, 'swarm', 'init')
  for (const machine of world.machines.slice(1)) await admit(world, manager, machine)
  await world.must(manager, 'trust', 'init')
  await world.must(manager, 'network', 'create', '--driver', 'overlay', NETWORK)
  writeFileSync(world.path('secret'), world.newValue())
  for (const name of SECRETS)
    await world.must(manager, 'secret', 'create', name, world.path('secret'))
  await labelNodes(world, manager)
  if (!world.isPairOnly) await enableReplacement(world, manager)
  for (const feature of world.features) await feature.setUp?.(manager)
  for (const { name } of world.workloads) await create(world, manager, name)
  await heal(world)
}

async function runSteps(world: World, steps: readonly Step[]): Promise<void> {
  let manager: Machine | undefined
  for (const step of steps) {
    if (step.type === 'wait') {
      await sleep(step.durationMs)
      continue
    }
    const machine = world.machine(step.node)
    if (step.type === 'command') {
      manager = machine
      await COMMANDS[step.kind](world, manager, seededRandom(step.seed), step.service)
    } else if (step.type === 'fault') {
      if (manager !== undefined) await createMarker(world, manager)
      await inject(world, step.kind, machine, step.seed)
      world.counts.faults += 1
    } else {
      world.note(`recover ${machine.name}`)
      await recover(machine, world)
    }
  }
}

function summarise({ counts, databases, expectations, copies, pair }: World): string {
  const rows = databases.reduce((sum, { acknowledged }) => sum + acknowledged.size, 0)
  return [
    `${counts.faults} faults`,
    `${counts.drills} drills`,
    `${pair.turns} turns`,
    `${pair.rows.acknowledged.size - pair.rows.expected().size} of ${pair.rows.acknowledged.size} rows of the pair lost`,
    `${pair.branches.count} branches set aside`,
    `${counts.acknowledged} of ${counts.commands} commands acknowledged`,
    `${expectations.markers.size} markers`,
    `${rows} rows`,
    `${copies.all().length} runs of "single"`,
    `${counts.greenStatuses} green statuses checked`,
  ].join(', ')
}

/** Writes each node's view of the swarm next to its log. */
async function saveState(world: World): Promise<void> {
  const stacks = [SHOP, KIOSK].flatMap(servicesOf)
  const names = [...[...world.workloads, TILL].map(({ name }) => name), ...stacks]
  const local = ['status', 'info', 'volume ls', 'node floating-ips']
  const swarm = [
    ...[
      'node ls',
      'volume ls --all-nodes',
      'swarm upgrade --status',
      `bundle status ${KIOSK.name}`,
    ],
    ...names.flatMap((name) => [`service ps --no-trunc ${name}`, `explain ${name}`]),
  ]
  for (const [index, machine] of world.machines.filter(({ isUp }) => isUp).entries()) {
    const parts: string[] = []
    for (const line of index === 0 ? [...local, ...swarm] : local) {
      const { stdout, stderr } = await world.ask(machine, ...line.split(' '))
      parts.push(`$ skein ${line}\n${stdout}${stderr}`)
    }
    parts.push(world.hosts.run(machine.index, 'sh', '-c', 'ip route; nft list ruleset'))
    writeFileSync(world.path(`logs/${machine.name}.txt`), parts.join('\n'))
    const replica = await machine.replica().catch(errorText)
    writeFileSync(world.path(`logs/${machine.name}.json`), JSON.stringify(replica, undefined, 1))
  }
}
