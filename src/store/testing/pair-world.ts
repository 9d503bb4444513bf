/**
 * Two machines that run the takeover rule over a network with delays and slow reconnections, and a
 * client that adds a row in each step. Each step checks the invariants.
 */
import assert from 'node:assert/strict'
import { seededRandom, type Random } from '../../base/random.ts'
import { primaryIn, type Pair } from '../specs/standby.ts'
import { HEARTBEAT_MS, type PairMessage, type TakeoverRule } from '../takeover-rule.ts'
import { PairCopy } from './pair-copy.ts'
import { PairInvariants } from './pair-invariants.ts'
import { PairMachine } from './pair-machine.ts'

export const COPY_INTERVAL_MS = 60_000
const OLD_COPY_MS = COPY_INTERVAL_MS + 3_600_000
const RECONNECT_MAX_MS = 40_000
const LATENCY_MAX_MS = 900
/** The timeouts of a probe. */
const PARTNER_TIMEOUT_MS = 1_200
const LAN_TIMEOUT_MS = 2_300

export interface WorldOptions {
  readonly seed: number
  readonly delayMs: number
  readonly startMs: number
  readonly hasData: boolean
  /** Makes both nodes see a partner of release 0.4.0. */
  readonly hasOldRelease?: boolean
}

interface Delivery {
  readonly to: PairMachine
  readonly atMs: number
  readonly message: PairMessage
}

export class PairWorld {
  readonly machines: readonly [PairMachine, PairMachine]
  readonly #options: WorldOptions
  readonly #random: Random
  nowMs = 0
  /** Both machines have neighbours, but cannot reach each other. */
  isSplit = false
  hasClient = true
  /** The rows that copies have replaced. */
  lostRows = 0
  readonly #invariants = new PairInvariants()
  /** The client stays with one machine for as long as it gets answers. */
  #server: PairMachine | undefined
  #linkedMs = 0
  #recorded: Pair
  #linkedAtMs: number | undefined = 0
  #copy: PairCopy | undefined
  /** When the last copies began that the standby, and the primary, know to be complete. */
  #copiedMs = 0
  #acknowledgedMs = 0
  #inFlight: Delivery[] = []

  constructor(options: WorldOptions) {
    this.#options = options
    this.#random = seededRandom(options.seed)
    const slot = { id: 'pair', serviceId: 'db', slot: 1, delayMs: options.delayMs }
    this.#recorded = { ...slot, turn: 0, primaryNodeId: 'a', standbyNodeId: 'b' }
    this.machines = [new PairMachine('a', this.#recorded), new PairMachine('b', this.#recorded)]
    this.machines[0].volume = { turn: 0, writtenMs: 0 }
    for (const machine of this.machines) machine.isOldRelease = options.hasOldRelease === true
  }

  get running(): readonly PairMachine[] {
    return this.machines.filter(({ activity }) => activity === 'running')
  }

  get turn(): number {
    return Math.max(...this.machines.map(({ rule, saved }) => (rule ?? saved).turn))
  }

  get primary(): PairMachine {
    return this.machines[primaryIn(this.#recorded, this.turn) === 'a' ? 0 : 1]
  }

  other(machine: PairMachine): PairMachine {
    return this.machines[machine.id === 'a' ? 1 : 0]
  }

  stopDaemon(machine: PairMachine): void {
    if (this.#isLinked()) this.other(machine).hasStopNotice = true
    machine.stopDaemon()
  }

  /** The machine reaches a leader for a moment, which adopts its turn and updates its replica. */
  meetLeader(machine: PairMachine): void {
    const rule = machine.awake
    if (rule === undefined) return
    if (rule.isPrimary && rule.turn > this.#recorded.turn) {
      const nodes = { primaryNodeId: machine.id, standbyNodeId: this.other(machine).id }
      this.#recorded = { ...this.#recorded, ...nodes, turn: rule.turn }
    }
    machine.recorded = this.#recorded
    rule.onRecorded(this.#recorded, this.nowMs)
  }

  run(durationMs: number): void {
    for (const endMs = this.nowMs + durationMs; this.nowMs < endMs; this.nowMs += HEARTBEAT_MS) {
      this.#deliver()
      this.#addRow()
      for (const machine of this.machines) if (machine.awake) this.#step(machine, machine.awake)
      const path = { exists: this.#hasPath(), isLinked: this.#isLinked() }
      if (path.isLinked) this.#linkedMs = this.nowMs
      for (const machine of this.machines) this.#invariants.onStep(machine, path, this.nowMs)
    }
  }

  /** Runs until a copy is in progress, or for one interval if none can begin. */
  runUntilCopy(): void {
    const endMs = this.nowMs + COPY_INTERVAL_MS
    while (this.#copy === undefined && this.nowMs < endMs) this.run(HEARTBEAT_MS)
  }

  #addRow(): void {
    const servers = this.machines.filter(({ isReachable, isServing }) => isReachable && isServing)
    this.#server = servers.find((machine) => machine === this.#server) ?? servers[0]
    if (this.#server === undefined || !this.hasClient || !this.#options.hasData) return
    this.#server.ownRows += 1
    this.#server.unreadRequests += 1
  }

  #hasPath(): boolean {
    return !this.isSplit && this.machines.every(({ isReachable }) => isReachable)
  }

  #isLinked(): boolean {
    if (!this.#hasPath() || this.machines.some(({ awake }) => !awake)) this.#linkedAtMs = undefined
    else this.#linkedAtMs ??= this.nowMs + this.#random.integer(RECONNECT_MAX_MS)
    return this.nowMs >= (this.#linkedAtMs ?? Infinity)
  }

  #deliver(): void {
    if (!this.#isLinked()) {
      this.#inFlight = []
      this.#copy = undefined
    }
    for (const { to, message } of this.#inFlight.filter(({ atMs }) => atMs <= this.nowMs)) {
      to.hasStopNotice = false
      to.rule?.onMessage(message, this.nowMs)
    }
    this.#inFlight = this.#inFlight.filter(({ atMs }) => atMs > this.nowMs)
  }

  #step(machine: PairMachine, rule: TakeoverRule): void {
    const { nowMs } = this
    // The write takes a step, so a power cut can lose a turn that has been announced.
    machine.saved = rule.memory
    rule.onRequests(machine.unreadRequests)
    machine.unsavedRequests = machine.unreadRequests
    machine.unreadRequests = 0
    machine.reportCopy()
    this.#probe(machine, rule)
    if (machine.activity === 'starting' && nowMs >= machine.healthyAtMs && !machine.isBroken)
      machine.activity = 'running'
    const data = this.#options.hasData ? machine.dataState(rule) : 'unneeded'
    const { activity, request } = machine
    const isCopyOld = data !== 'unneeded' && nowMs - this.#copiedMs > OLD_COPY_MS
    machine.verdict = rule.decide({ activity, request, data, isCopyOld }, nowMs)
    if (rule.turn !== machine.saved.turn) {
      assert(activity === 'running', 'a turn without a task')
      this.#invariants.onTurn(rule.displaced !== undefined, this.other(machine))
    }
    const isStarting = machine.verdict === 'run' && activity === 'idle' && !rule.isPrimary
    const isUnasked = request === undefined && !rule.isContesting && !machine.isOldRelease
    if (isStarting && isUnasked) {
      const copy = { isOld: isCopyOld, waitedMs: nowMs - this.#linkedMs }
      this.#invariants.onTakeover(this.other(machine), copy, nowMs)
    }
    this.#obey(machine, rule)
    if (!this.#isLinked()) return
    if (rule.isPrimary) this.#maybeCopy(machine, rule)
    const atMs = nowMs + this.#random.integer(LATENCY_MAX_MS)
    this.#inFlight.push({ to: this.other(machine), atMs, message: machine.message(rule) })
  }

  #obey(machine: PairMachine, rule: TakeoverRule): void {
    const { verdict, activity, volume } = machine
    if (rule.isPrimary) machine.request = undefined
    if (verdict !== 'yield') machine.granted = undefined
    if (verdict === 'stand-by' || verdict === 'yield') machine.activity = 'idle'
    else if (activity === 'running' && rule.isPrimary)
      machine.volume = { turn: rule.turn, writtenMs: this.nowMs }
    else if (verdict === 'run' && activity === 'idle') {
      const isCurrent = volume !== undefined && volume.turn >= machine.saved.turn
      const isOwn = volume !== undefined && rule.runsOwnBranch
      assert(
        isCurrent || isOwn || !this.#options.hasData,
        `${machine.id} starts on missing or stale data`,
      )
      machine.activity = 'starting'
      machine.copyId = undefined
      machine.healthyAtMs = this.nowMs + this.#options.startMs
      machine.starts += 1
    }
  }

  #maybeCopy(from: PairMachine, rule: TakeoverRule): void {
    const [{ nowMs }, to] = [this, this.other(from)]
    const isAccepted = to.rule?.turn === rule.turn && to.verdict === 'stand-by'
    if (!isAccepted || this.#copy?.turn !== rule.turn) this.#copy = undefined
    if (!isAccepted) return
    const request = from.verdict === 'yield' ? rule.partner(nowMs)?.request : undefined
    const isDue = nowMs - this.#acknowledgedMs >= COPY_INTERVAL_MS || request !== from.granted
    if (this.#copy !== undefined) this.#continueCopy(this.#copy)
    else if (isDue || to.volume?.turn !== rule.turn)
      this.#copy = new PairCopy(from, to, rule, nowMs)
  }

  #continueCopy(copy: PairCopy): void {
    const [{ nowMs }, { from, to }] = [this, copy]
    const step = copy.stepAt(nowMs)
    if (step === 'install') {
      if (!from.isOldRelease) this.#invariants.onCopy(from, to, nowMs)
      this.lostRows += to.ownRows
      copy.install()
    } else if (step === 'confirm') {
      this.#copiedMs = copy.startedMs
      copy.confirm(nowMs)
    } else if (step === 'acknowledge') {
      this.#acknowledgedMs = copy.startedMs
      this.#copy = undefined
      copy.acknowledge(nowMs)
    }
  }

  #probe(machine: PairMachine, rule: TakeoverRule): void {
    const { nowMs } = this
    const { pendingProbe, hasStopNotice, isPlugged } = machine
    if (pendingProbe !== undefined && nowMs >= pendingProbe.doneMs) {
      rule.onProbe(pendingProbe, nowMs)
      machine.pendingProbe = undefined
    }
    if (pendingProbe !== undefined || !rule.needsProbe(nowMs)) return
    const partner = this.other(machine)
    const isListening = this.#hasPath() && partner.rule !== undefined
    const timeoutMs = isPlugged ? PARTNER_TIMEOUT_MS : LAN_TIMEOUT_MS
    machine.pendingProbe = {
      startedMs: nowMs,
      doneMs: nowMs + (this.#hasPath() ? 0 : timeoutMs),
      isConnected: isPlugged,
      isPartnerUp: isListening || hasStopNotice,
      isPartnerRefusing: this.#hasPath() && !isListening,
      isPartnerServing: this.#hasPath() && partner.isServing && !partner.isOldRelease,
    }
  }
}
