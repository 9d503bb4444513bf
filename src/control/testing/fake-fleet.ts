/** Runs a {@link FakeNode} for each node of a fake swarm, with their links, power and disks. */
import { defined } from '../../base/assert.ts'
import { isSwarmError } from '../../base/errors.ts'
import { setMember } from '../../base/set-member.ts'
import { partnerOf } from '../../store/specs/standby.ts'
import { includes } from '../../store/specs/volume-version.ts'
import { slotKey, type Task } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { removeNode } from '../commands/commands.ts'
import { FakeDisks } from './fake-disks.ts'
import { FakeNode } from './fake-node.ts'
import type { FakePairSide } from './fake-pair-side.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** Time passes in short steps while anything happens, and otherwise in ever longer ones. */
const STEP_MIN_MS = 10
/** The nodes of a pair must hear each other more often than the takeover rule's `SILENCE_MS`. */
const STEP_MAX_MS = 1_000
const COPY_INTERVAL_MS = 60_000

export class FakeFleet {
  readonly swarm: FakeSwarm
  readonly disks: FakeDisks
  /** By ID. A node that was removed from the swarm stays here, because it may still be running. */
  readonly nodes = new Map<string, FakeNode>()
  /** The nodes that reach their neighbours, but not the leader. */
  readonly offline = new Set<string>()
  /** The nodes whose cable is pulled. */
  readonly unplugged = new Set<string>()
  /** The nodes that reach their gateway, but no neighbour. */
  readonly split = new Set<string>()
  /** The longest delay of a replica or a report. */
  lagMs = 0
  onStart: ((task: Task) => void) | undefined
  readonly #syncAtMs = new Map<string, number>()

  constructor(swarm: FakeSwarm) {
    this.swarm = swarm
    swarm.hasAgents = false
    this.disks = new FakeDisks(swarm)
    this.disks.start()
  }

  /** The tasks that have a container, whatever the leader believes. */
  get containers(): Task[] {
    return [...this.nodes.values()].flatMap(({ started }) => started)
  }

  node(id: string): FakeNode {
    return defined(this.nodes.get(id), `node ${id}`)
  }

  addNode(id: string): void {
    this.swarm.addNode(id)
    const node = new FakeNode(id, this.swarm, this.disks.contents)
    node.onStart = (task) => this.onStart?.(task)
    this.nodes.set(id, node)
  }

  powerOff(id: string): void {
    this.swarm.poweredOff.add(id)
    this.swarm.unreachable.add(id)
    this.node(id).endTasks('shutdown')
  }

  /** Removes a machine that has been switched off for good. */
  remove(id: string): void {
    this.powerOff(id)
    this.swarm.write(removeNode(this.swarm.store, { id, force: true }))
  }

  powerOn(id: string): void {
    const { store, poweredOff } = this.swarm
    if (store.get('nodes', id) === undefined || !poweredOff.delete(id)) return
    for (const side of this.node(id).sides.values()) side.boot()
  }

  async wait(durationMs: number): Promise<void> {
    const { swarm } = this
    const endMs = swarm.clock.monotonicMs() + durationMs
    for (let stepMs = STEP_MIN_MS; swarm.clock.monotonicMs() < endMs;) {
      const { index } = swarm.store
      let isBusy = false
      for (const { id } of this.nodes.values())
        setMember(swarm.unreachable, id, !this.#isOnLan(id) || this.offline.has(id))
      for (const node of this.nodes.values())
        if (!swarm.poweredOff.has(node.id) && (await this.#step(node))) isBusy = true
      this.#markRoutine()
      if (isBusy) stepMs = STEP_MIN_MS
      const nextMs = Math.max(1, Math.min(stepMs, endMs - swarm.clock.monotonicMs()))
      await swarm.settle(nextMs, nextMs)
      isBusy ||= swarm.store.index !== index || swarm.isProposing
      stepMs = isBusy ? STEP_MIN_MS : Math.min(4 * stepMs, STEP_MAX_MS)
    }
  }

  #markRoutine(): void {
    const { contents } = this.disks
    contents.routine.clear()
    for (const node of this.nodes.values()) {
      const sides = [...node.sides].filter(([, side]) => side.isRoutine)
      const names = sides.flatMap(([key]) => node.tasksIn(key).flatMap((t) => contents.namesOf(t)))
      for (const name of names) contents.routine.add(`${node.id}/${name}`)
    }
  }

  /** Returns whether the node had anything to report. */
  async #step(node: FakeNode): Promise<boolean> {
    const { clock, random, unreachable } = this.swarm
    const isDue = clock.monotonicMs() >= (this.#syncAtMs.get(node.id) ?? 0)
    const isConnected = isDue && !unreachable.has(node.id)
    if (isDue && this.lagMs > 0)
      this.#syncAtMs.set(node.id, clock.monotonicMs() + random.integer(this.lagMs + 1))
    if (isConnected) {
      // The leader plans after each late report, so it sees every step of a node's history.
      for (const report of node.reports.splice(0)) {
        await this.#deliver(report)
        await clock.advance(STEP_MIN_MS)
      }
      node.sync()
    }
    const queued = node.reports.length
    for (const side of node.sides.values()) this.#listen(node, side)
    node.step(this.#isOnLan(node.id))
    for (const side of node.sides.values()) {
      this.#maybeCopy(node, side)
      this.#maybeGrant(node, side)
    }
    const hasNewReports = node.reports.length > queued
    if (isConnected) for (const report of node.reports.splice(0)) await this.#deliver(report)
    return hasNewReports
  }

  /** If the leader no longer wants a task, its node reports only the end, and not the restart. */
  async #deliver(report: Action): Promise<void> {
    try {
      await this.swarm.propose([report])
    } catch (error) {
      if (report.type !== 'restartTask' || !isSwarmError(error, 'FAILED_PRECONDITION')) throw error
      const { predecessor: id, nodeId, status } = report
      await this.swarm.propose([{ type: 'observeTask', id, nodeId, status }])
      this.node(nodeId).sync()
    }
  }

  #isOnLan(id: string): boolean {
    const { poweredOff, store } = this.swarm
    return !poweredOff.has(id) && !this.unplugged.has(id) && store.get('nodes', id) !== undefined
  }

  #partnerOf(node: FakeNode, { pair }: FakePairSide) {
    const partner = this.node(partnerOf(pair, node.id) ?? '')
    const isUp = [node, partner].every(({ id }) => this.#isOnLan(id) && !this.split.has(id))
    const side = partner.sides.get(slotKey(pair))
    return { partner, isUp, heard: isUp && side?.pair.id === pair.id ? side : undefined }
  }

  #listen(node: FakeNode, side: FakePairSide): void {
    const nowMs = this.swarm.clock.monotonicMs()
    const { isUp: isPartnerUp, heard } = this.#partnerOf(node, side)
    const isConnected = this.#isOnLan(node.id)
    if (heard !== undefined) side.rule.onMessage(heard.message, nowMs)
    else if (side.rule.needsProbe(nowMs))
      side.rule.onProbe({ startedMs: nowMs, isConnected, isPartnerUp }, nowMs)
  }

  /** Gives a standby the volumes of its task, if the primary's task is running on them. */
  #maybeCopy(node: FakeNode, side: FakePairSide): void {
    const { partner, heard } = this.#partnerOf(node, side)
    if (side.verdict !== 'stand-by' || heard?.rule.turn !== side.rule.turn) return
    const { clock } = this.swarm
    const { contents, volumes } = this.disks
    const key = slotKey(side.pair)
    const namesOf = (tasks: readonly Task[]): Set<string> =>
      new Set(tasks.flatMap((task) => contents.namesOf(task)))
    const running = partner.tasksIn(key).filter(({ status }) => status.state === 'running')
    const names = namesOf(running).intersection(namesOf(node.tasksIn(key)))
    const isOld = (name: string): boolean =>
      clock.wallMs() - (volumes.get(`${node.id}/${name}`)?.report?.takenMs ?? 0) >= COPY_INTERVAL_MS
    const isDue = side.copyTurn !== side.rule.turn || names.values().some(isOld)
    if (names.size === 0 || !isDue || !names.isDisjointFrom(namesOf(node.started))) return
    for (const name of names) this.#copy(name, partner.id, node.id)
    for (const each of [side, heard]) each.onCopied()
  }

  /** Makes the final copy for a standby's request, once the primary's task has stopped. */
  #maybeGrant(node: FakeNode, side: FakePairSide): void {
    const { partner, heard } = this.#partnerOf(node, side)
    const { request } = side
    if (request === undefined || heard?.verdict !== 'yield' || heard.granted === request) return
    const { contents, failure } = this.disks
    const key = slotKey(side.pair)
    if ([...partner.started, ...node.started].some((task) => slotKey(task) === key)) return
    const tasks = partner.tasksIn(key)
    const names = new Set(tasks.flatMap((task) => contents.namesOf(task)))
    const wanted = new Set(node.tasksIn(key).flatMap((task) => contents.namesOf(task)))
    const isIntact = (name: string): boolean =>
      this.disks.volumes.get(`${partner.id}/${name}`)?.report?.state === 'live'
    const isPossible =
      tasks.length > 0 && names.isSubsetOf(wanted) && names.values().every(isIntact)
    if (!isPossible || (failure !== undefined && names.size > 0)) return side.withdraw()
    for (const name of names) this.#copy(name, partner.id, node.id)
    for (const each of [side, heard]) each.onCopied()
    heard.granted = request
  }

  #copy(name: string, fromId: string, toId: string): void {
    const { contents, volumes, received } = this.disks
    const source = defined(volumes.get(`${fromId}/${name}`), 'the volume of a running task')
    const { version } = defined(source.report, 'the identity of a mounted volume')
    const old = volumes.get(`${toId}/${name}`)
    if (old?.report && !includes(version, old.report.version))
      contents.setAside(`${toId}/${name}`, '20260101-000000-')
    const takenMs = this.swarm.clock.wallMs()
    const report = { version, state: 'copy', otherNodeId: fromId, takenMs } as const
    const writes = new Map(source.writes)
    volumes.set(`${toId}/${name}`, { writes, copyOf: fromId, report })
    received.add(writes)
    source.isSealed = true
  }
}
