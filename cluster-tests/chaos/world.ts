/** The machines of a chaos test, and everything that the test remembers about them. */
import assert from 'node:assert/strict'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SKEIN, run, type CommandResult } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { Copies } from '../harness/copies.ts'
import { TestHosts } from '../harness/hosts.ts'
import { launchedProgram } from '../harness/launched-program.ts'
import type { TestBuild } from '../harness/test-builds.ts'
import { Backups } from './combined/backups.ts'
import { Channel } from './combined/channel.ts'
import { Deployments } from './combined/deployments.ts'
import type { Feature } from './combined/feature.ts'
import { LargeVolumes } from './combined/large-volumes.ts'
import { StartLog } from './combined/start-log.ts'
import { Till } from './combined/till.ts'
import { Disturbances } from './disturbances.ts'
import { Expectations } from './expectations.ts'
import { Machine } from '../harness/machine.ts'
import { Pair } from './pair.ts'
import { NODES, PAIR_NODES, SITES, siteOf } from './plan.ts'
import { Rows } from './rows.ts'
import { Tally } from './tally.ts'
import { Violation } from './violations.ts'
import { LAN, PAIRED, WORKLOADS, type Workload } from './workloads.ts'

/** `run` multiplies its timeouts by three. */
const COMMAND_TIMEOUT_MS = 6_000
const SLOW_COMMAND_TIMEOUT_MS = 60_000
const SLOW_COMMANDS =
  /^(?:trust|swarm (?:init|upgrade)|task take-over|deploy|stack rollback|bundle (?:apply|check)|volume restore)/
const HISTORY_TEXT_MAX = 200

interface Limits {
  readonly kill?: AbortSignal | undefined
  readonly timeoutMs?: number
}

export class World {
  readonly hosts: TestHosts
  readonly machines: readonly Machine[]
  /** The machines that clients cannot reach, because their switch is cut off. */
  readonly cutOff = new Set<Machine>()
  readonly databases: readonly Rows[]
  readonly pair: Pair
  readonly disturbances = new Disturbances()
  readonly expectations = new Expectations()
  /** The runs of the service with the contract `single`. */
  readonly copies = new Copies(this.path('copies'))
  readonly workloads: readonly Workload[]
  readonly release: TestBuild
  readonly isPairOnly: boolean
  readonly startLog = new StartLog()
  readonly backups: Backups = new Backups(this)
  readonly deployments: Deployments = new Deployments(this)
  readonly channel: Channel = new Channel(this)
  readonly till: Till = new Till(this)
  readonly largeVolumes: LargeVolumes = new LargeVolumes(this)
  /** Empty on two machines. */
  readonly features: readonly Feature[]
  readonly tally = new Tally()
  /** The IDs of all tasks that were seen running. */
  readonly tasks = new Set<string>()
  readonly counts = { faults: 0, drills: 0, commands: 0, acknowledged: 0, greenStatuses: 0 }
  /** The services that the test has tried to remove in this round. */
  readonly removed = new Set<string>()
  /** Whether a node has left or lost its disk in this round, which may cost an image's only copy. */
  hasLostNode = false
  hasRollout = false
  /** Set after a failure. It stops the steps that are still under way, to preserve the evidence. */
  hasEnded = false
  #lastValue = 0

  constructor(release: TestBuild, { isPairOnly }: { readonly isPairOnly: boolean }) {
    this.release = release
    this.isPairOnly = isPairOnly
    const { backups, deployments, channel, till, largeVolumes } = this
    this.features = isPairOnly ? [] : [backups, deployments, channel, till, largeVolumes]
    const nodes = isPairOnly ? PAIR_NODES : NODES
    this.hosts = new TestHosts('skt-c', LAN, nodes.length)
    this.machines = nodes.map((index) => {
      const options = { directory: this.path('logs'), program: launchedProgram(SKEIN, []) }
      return new Machine(this.hosts, index, { name: `n${index + 1}`, ...options })
    })
    const single: Workload = {
      name: 'single',
      flags: ['--replicas', '3', '--label', 'skein.partition=single:15s', ...this.copies.flags],
      script: Copies.script,
    }
    this.workloads = [...WORKLOADS, single].filter(({ name }) => !isPairOnly || name === PAIRED)
    this.databases = this.workloads.flatMap((workload) =>
      workload.loss === undefined ? [] : new Rows(workload),
    )
    this.pair = new Pair(this.machines, this.databases)
  }

  machine(index: number): Machine {
    const machine = this.machines[index]
    assert(machine !== undefined)
    return machine
  }

  /** Returns the first machine that has a container of the service. */
  machineOf(service: string): Machine | undefined {
    return this.machines.find((machine) =>
      machine.containers().some(({ env }) => env.get('SERVICE') === service),
    )
  }

  database(name: string): Rows {
    return defined(
      this.databases.find(({ workload }) => workload.name === name),
      'a database',
    )
  }

  /** Each site has its own. */
  floatingAddress(node: string): string {
    return `${LAN}.${50 + (this.isPairOnly ? 0 : SITES.indexOf(siteOf(node)))}`
  }

  path(name: string): string {
    return join(tmpdir(), name)
  }

  /** Returns a value that no earlier command has used. */
  newValue(): string {
    this.#lastValue += 1
    return `v${this.#lastValue}`
  }

  /** Prints a line of the history, with the time of day as in the daemons' logs. */
  note(text: string): void {
    assert(!this.hasEnded)
    process.stdout.write(`${new Date().toISOString().slice(11, 21)} ${text}\n`)
  }

  /** Runs the CLI without adding to the history. */
  ask(machine: Machine, ...args: readonly string[]): Promise<CommandResult> {
    return this.#run(machine, args)
  }

  /** Runs a command that a fault may prevent. Returns whether it succeeded. */
  attempt(machine: Machine, ...args: readonly string[]): Promise<boolean> {
    return this.attemptWithin({}, machine, args)
  }

  /** Like {@link attempt}, but kills the command without warning when it reaches a limit. */
  async attemptWithin(limits: Limits, machine: Machine, args: readonly string[]): Promise<boolean> {
    assert(!this.hasEnded)
    const { code, stderr } = await this.#run(machine, args, limits)
    const shown = args.join(' ').replace(/ --(?:restart-delay|token) .*/s, ' …')
    const outcome =
      code === 0 ? '' : ` -> exit ${code}: ${shorten(stderr.slice(-HISTORY_TEXT_MAX))}`
    this.note(`${machine.name}$ ${shorten(shown)}${outcome}`)
    this.counts.commands += 1
    if (code === 0) this.counts.acknowledged += 1
    assert(!stderr.includes("--help' for more"), `the test made a usage error: ${stderr}`)
    return code === 0
  }

  /** Runs a command while there is no fault. It must succeed, but may be slow on a busy host. */
  async must(machine: Machine, ...args: readonly string[]): Promise<void> {
    if (await this.attemptWithin({ timeoutMs: SLOW_COMMAND_TIMEOUT_MS }, machine, args)) return
    throw new Violation('commands work on a healthy swarm', ['the last command failed'])
  }

  #run({ daemon }: Machine, args: readonly string[], limits: Limits = {}): Promise<CommandResult> {
    const env = { SKEIN_HOST: `unix://${daemon.socket}`, XDG_CONFIG_HOME: this.path('config') }
    const isSlow = SLOW_COMMANDS.test(args.join(' '))
    const timeoutMs = isSlow ? SLOW_COMMAND_TIMEOUT_MS : COMMAND_TIMEOUT_MS
    return run(SKEIN, args, { env, timeoutMs, ...limits })
  }
}

function shorten(text: string): string {
  return text.replaceAll(`${tmpdir()}/`, '').replaceAll(/\s+/g, ' ').slice(0, HISTORY_TEXT_MAX)
}
