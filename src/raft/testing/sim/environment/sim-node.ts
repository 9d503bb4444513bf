/**
 * One simulated node: a persistent disk, and successive instances of the production runtime. A
 * crash is like SIGKILL or a power cut: the process stops without any clean-up.
 */
import { assert, AssertionError } from '../../../base/assert.ts'
import { errorText } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { Driver } from '../../../runtime/driver.ts'
import { memberNumber } from '../../../runtime/membership/member-numbers.ts'
import type { RaftOptions } from '../../../runtime/options.ts'
import type { Line, Server, ServerId, Transport } from '../../../runtime/interfaces.ts'
import { Raft } from '../../../runtime/raft.ts'
import { Rng } from '../rng.ts'
import type { EventLoop } from './event-loop.ts'
import type { MachineChecks } from '../checks/machine-checks.ts'
import { NodeClock } from './node-clock.ts'
import type { NodeChecks, NodeView } from '../checks/node-checks.ts'
import { RegisterMachine, type CommandResult } from './register-machine.ts'
import type { SimDisk } from './sim-disk.ts'
import type { SimNetwork } from './sim-network.ts'
import { SimLogStore, SimSnapshotStore } from './sim-stores.ts'
import type { Verdict } from '../checks/verdict.ts'
import type { Host } from '../event.ts'

/** The environment that all nodes share. */
export interface NodeEnvironment {
  readonly loop: EventLoop
  readonly network: SimNetwork
  readonly verdict: Verdict
  readonly nodeChecks: NodeChecks
  readonly machineChecks: MachineChecks
  readonly seed: number
  readonly options: Omit<RaftOptions, 'id' | 'address'>
  /** Time to apply one command. */
  readonly applyMs: () => number
  readonly drift: number
  /**
   * Returns `from`'s estimate of its link to `to`: how late messages may be, and the minimum
   * heartbeat interval.
   */
  readonly linkEstimate: (from: ServerId, to: ServerId) => Line | undefined
  /** Called with the name of an instance that has crashed. */
  readonly onCrash: (instance: string) => void
}

/** One process of a node, from start to crash. */
interface Instance {
  readonly host: Host
  readonly clock: NodeClock
  readonly machine: RegisterMachine
  readonly name: string
  driver: Driver<unknown> | undefined
  raft: Raft<CommandResult> | undefined
  view: NodeView | undefined
}

/** A node, up or down. */
export class SimNode {
  readonly id: string
  readonly number: number
  readonly disk: SimDisk
  readonly #environment: NodeEnvironment
  readonly #rng: Rng
  #instance: Instance | undefined
  #instanceCount = 0
  #clockRate = 1
  /** Whether the disk has been lost, in which case the node never comes back. */
  lost = false
  /** Whether the node has been removed from the cluster and decommissioned. */
  retired = false
  /** Whether the process is shutting down gracefully. */
  leaving = false

  constructor(id: string, disk: SimDisk, environment: NodeEnvironment) {
    this.id = id
    this.number = memberNumber(id)
    this.disk = disk
    this.#environment = environment
    this.#rng = new Rng(environment.seed, `node ${id}`)
    this.#clockRate = 1 + this.#rng.between(-environment.drift, environment.drift)
  }

  get isUp(): boolean {
    return this.#instance !== undefined
  }

  get isGone(): boolean {
    return this.lost || this.retired
  }

  get raft(): Raft<CommandResult> | undefined {
    return this.#instance?.raft
  }

  get machine(): RegisterMachine | undefined {
    return this.#instance?.machine
  }

  get host(): Host | undefined {
    return this.#instance?.host
  }

  get driver(): Driver<unknown> | undefined {
    return this.#instance?.driver
  }

  /** The name of the current instance, for messages. */
  get instanceName(): string {
    return this.#instance?.name ?? this.id
  }

  /** Whether this node is running, has not failed and considers itself the leader. */
  get isLeader(): boolean {
    return this.driver?.isRunning === true && this.raft?.role === 'leader'
  }

  /** Writes the initial configuration. */
  async bootstrap(servers: readonly Server[]): Promise<void> {
    const host = { alive: true, busyUntilMs: 0 }
    const logStore = new SimLogStore(this.disk, host)
    await Raft.bootstrap(
      { logStore, snapshotStore: new SimSnapshotStore(this.disk, host) },
      servers,
    )
  }

  /**
   * Runs a forced recovery, which writes a new configuration to the disk, as an operator would. The
   * returned `kill` function interrupts the recovery.
   */
  recover(servers: readonly Server[]): { readonly done: Promise<void>; readonly kill: () => void } {
    assert(!this.isUp && !this.isGone, `${this.id} cannot be recovered`)
    const host = { alive: true, busyUntilMs: this.#environment.loop.nowMs }
    const logStore = new SimLogStore(this.disk, host)
    const snapshotStore = new SimSnapshotStore(this.disk, host)
    this.disk.isRecovering = true
    const recover = async (): Promise<void> => {
      await Raft.recover({ logStore, snapshotStore }, servers)
      this.disk.isRecovering = false
    }
    return {
      done: recover(),
      kill: () => {
        host.alive = false
        this.disk.crash()
      },
    }
  }

  /** Starts a process from the state on disk. */
  start(): void {
    assert(!this.isUp && !this.isGone, `${this.id} cannot start`)
    this.#instanceCount += 1
    this.leaving = false
    const { id } = this
    const { loop, seed, options } = this.#environment
    const host = { alive: true, busyUntilMs: loop.nowMs }
    const start = { rate: this.#clockRate, atMs: this.#rng.integer(0, 1_000_000) }
    const clock = new NodeClock(loop, host, start)
    const machine = this.#newMachine(host)
    const name = `${this.id}#${this.#instanceCount}`
    const instance: Instance = {
      host,
      clock,
      machine,
      name,
      driver: undefined,
      raft: undefined,
      view: undefined,
    }
    this.#instance = instance
    const components = {
      logStore: new SimLogStore(this.disk, host),
      snapshotStore: new SimSnapshotStore(this.disk, host),
      transport: this.#newTransport(instance),
      stateMachine: machine,
      clock,
      random: new Rng(seed, name).random,
      log: silentLogger,
    }
    const open = async (): Promise<void> => {
      const raft = await Raft.open<CommandResult>(components, {
        id,
        address: `at-${id}`,
        ...options,
      })
      instance.raft = raft
      raft.onFatal((error) => this.#onFatal(instance, error))
    }
    open().catch((error: unknown) => this.#onFatal(instance, error))
  }

  /** Kills the process without warning. Unsynced writes may be lost. */
  crash(): void {
    const instance = this.#instance
    if (instance === undefined) return
    this.#instance = undefined
    instance.host.alive = false
    const { network } = this.#environment
    network.detach(instance.host)
    this.disk.crash()
    network.announceExit(this.id)
    this.#environment.onCrash(instance.name)
  }

  /** Pauses the process for `durationMs`. Its clock keeps running. */
  pause(durationMs: number): void {
    const { loop } = this.#environment
    if (this.host === undefined) return
    this.host.busyUntilMs = Math.max(this.host.busyUntilMs, loop.nowMs + durationMs)
  }

  /** Whether the process is paused or busy. */
  get isPaused(): boolean {
    return (this.host?.busyUntilMs ?? 0) > this.#environment.loop.nowMs
  }

  /** Sets the rate of the node's clocks and jumps them forward by `jumpMs`. */
  setClock(rate: number, jumpMs: number): void {
    this.#clockRate = rate
    this.#instance?.clock.setRate(rate)
    if (jumpMs > 0) this.#instance?.clock.jump(jumpMs)
  }

  /** Moves the wall clock by `jumpMs`. */
  jumpWallClock(jumpMs: number): void {
    this.#instance?.clock.jumpWall(jumpMs)
  }

  /**
   * Calls `run` as an event of this node's process as soon as the process is not busy, unless it
   * crashes first.
   */
  runWhenFree(run: () => void): void {
    const { host } = this
    const { loop } = this.#environment
    if (host === undefined) return
    if (!this.isPaused) run()
    else loop.after(0, 'network', { host, run })
  }

  /**
   * Resolves after `durationMs`, as an event of this node's process, or never if the process
   * crashes first.
   */
  sleep(durationMs: number): Promise<void> {
    const { host } = this
    return new Promise((resolve) => {
      if (host !== undefined)
        this.#environment.loop.after(durationMs, 'timer', { host, run: resolve })
    })
  }

  /** Checks the node's state after an event. */
  observe(): void {
    const instance = this.#instance
    if (instance?.driver === undefined || !instance.driver.isRunning) return
    instance.view = this.#environment.nodeChecks.observe({
      instance: instance.name,
      disk: this.disk,
      core: instance.driver.core,
      membership: instance.driver.membership,
      appliedIndex: instance.driver.appliedIndex,
      before: instance.view,
    })
  }

  #newMachine(host: Host): RegisterMachine {
    const { machineChecks, applyMs, loop } = this.#environment
    return new RegisterMachine({
      onApply: (entry, command, machine) => {
        // The entry may have been committed in this same event.
        this.observe()
        machineChecks.onApply(this.id, entry, command, machine)
      },
      onRestore: (index, machine) => machineChecks.onRestore(this.id, index, machine),
      onReplaced: (index, machine) => {
        this.observe()
        machineChecks.onReplaced(this.id, index, machine)
      },
      onApplied: (count) => {
        const busyMs = applyMs() * count
        if (busyMs > 0) host.busyUntilMs = Math.max(host.busyUntilMs, loop.nowMs) + busyMs
      },
    })
  }

  #newTransport(instance: Instance): Transport {
    const { network } = this.#environment
    const { host } = instance
    return {
      start: (handler) => {
        if (!(handler instanceof Driver)) throw new AssertionError('the handler must be the driver')
        instance.driver = handler
        network.attach({ id: this.id, host, handler })
      },
      send: (to, messages) => {
        if (host.alive) network.send(this.id, to, messages)
      },
      sendSnapshot: (to, transfer, { signal }) => {
        const endpoint = { id: this.id, host, handler: instance.driver ?? throwNotStarted() }
        return network.sendSnapshot(endpoint, to, { transfer, signal })
      },
      line: (peer) => this.#environment.linkEstimate(this.id, peer),
      close: async () => network.detach(host),
    }
  }

  /**
   * Restarts a node that stopped with a fatal error, as its supervisor would. Any cause other than
   * a failed disk also fails the run.
   */
  #onFatal(instance: Instance, error: unknown): void {
    const { loop, verdict } = this.#environment
    if (!this.disk.hasFailed(instance.host)) {
      verdict.fail('crash', `${instance.name} failed: ${errorText(error)}`)
    }
    loop.after(RESTART_DELAY_MS, 'script', {
      run: () => {
        if (this.#instance !== instance) return
        this.crash()
        this.start()
      },
    })
  }
}

/** Delay before the supervisor restarts a failed process. */
const RESTART_DELAY_MS = 200

function throwNotStarted(): never {
  throw new AssertionError('the transport was not started')
}
