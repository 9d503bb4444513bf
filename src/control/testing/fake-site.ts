/**
 * A site of fake nodes (`site-node.ts`), with a remote leader `n0` and a service that starts on
 * `n1`.
 */
import { deepStrictEqual, ok } from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import { defined } from '../../base/assert.ts'
import { setMember } from '../../base/set-member.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import {
  findPair,
  pairDefinedBy,
  partnerOf,
  primaryIn,
  type Pair,
} from '../../store/specs/standby.ts'
import { includes } from '../../store/specs/volume-version.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { removeNode } from '../commands/commands.ts'
import { isStandby, shouldRun } from '../task-state.ts'
import { divergedTrouble } from '../volumes/data-conflicts.ts'
import { dataNotice } from '../volumes/volume-notices.ts'
import { FakeDisks } from './fake-disks.ts'
import { FakeSwarm } from './fake-swarm.ts'
import { watchPlanner } from './planner-oracle.ts'
import { SiteNode } from './site-node.ts'

export const STANDBY = { 'skein.standby': '5s' }

const STEP_MS = 1_000
const COPY_INTERVAL_MS = 60_000

export class FakeSite {
  readonly swarm: FakeSwarm
  readonly disks: FakeDisks
  readonly nodes: SiteNode[] = []
  /** The nodes that reach their neighbours, but not the leader. */
  readonly offline = new Set<string>()
  /** The nodes whose cable is pulled. */
  readonly unplugged = new Set<string>()
  /** The nodes that reach their gateway, but no neighbour. */
  readonly split = new Set<string>()
  /** The longest delay of a replica or a report. */
  lagMs = 0
  id = ''
  readonly #syncAtMs = new Map<string, number>()
  readonly #pairs = new Map<string, Pair>()

  private constructor(seed: number) {
    this.swarm = new FakeSwarm(seed)
    this.disks = new FakeDisks(this.swarm)
  }

  static async start(spec: ServiceSpec, size = 2, seed = 1): Promise<FakeSite> {
    const site = new FakeSite(seed)
    const { swarm, disks, nodes } = site
    swarm.hasAgents = false
    disks.start()
    await swarm.start(size + 1)
    watchPlanner(swarm)
    swarm.setAvailability('n0', 'drain')
    for (let number = 1; number <= size; number += 1)
      nodes.push(new SiteNode(`n${number}`, swarm, disks.contents))
    site.id = swarm.createService(spec)
    await site.wait(10_000)
    return site
  }

  /** The service's tasks that have a container, whatever the leader believes. */
  get started(): Task[] {
    return this.nodes.flatMap(({ started }) => started).filter((task) => task.serviceId === this.id)
  }

  get pair(): Pair | undefined {
    return findPair(this.swarm.store, { serviceId: this.id, slot: 1 })
  }

  get standby(): Task | undefined {
    return this.swarm.tasks(this.id).find((task) => pairDefinedBy(task))
  }

  /** The problems and notices about the data of all services. */
  get notices(): string[] {
    const { store } = this.swarm
    return store.list('slotVolumes').flatMap((record) => {
      const diverged = divergedTrouble(store, this.swarm.service(record.serviceId), record)
      const notice = dataNotice(store, record, record.current.nodeId)
      return [diverged?.reason ?? [], notice?.message ?? []].flat()
    })
  }

  node(id: string): SiteNode {
    return defined(
      this.nodes.find((node) => node.id === id),
      'a node of the site',
    )
  }

  update(change: (spec: ServiceSpec) => ServiceSpec): void {
    this.swarm.updateService(this.id, change)
  }

  label(id: string, Labels: Labels): void {
    this.swarm.updateNode(id, ({ spec }) => ({ spec: { ...spec, Labels } }))
  }

  powerOff(id: string): void {
    this.swarm.poweredOff.add(id)
    this.swarm.unreachable.add(id)
    this.node(id).endTasks('shutdown')
  }

  powerOn(id: string): void {
    if (this.swarm.store.get('nodes', id) && this.swarm.poweredOff.delete(id)) this.node(id).boot()
  }

  remove(id: string): void {
    this.powerOff(id)
    this.swarm.write(removeNode(this.swarm.store, { id, force: true }))
  }

  async wait(durationMs: number): Promise<void> {
    const { swarm } = this
    for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += STEP_MS) {
      for (const node of this.nodes) {
        setMember(swarm.unreachable, node.id, !this.#isOnLan(node) || this.offline.has(node.id))
        if (swarm.poweredOff.has(node.id)) continue
        await this.#talkToLeader(node)
        this.#listen(node)
        node.step()
      }
      await swarm.settle(STEP_MS, STEP_MS)
      this.#checkPair()
    }
  }

  #isOnLan({ id }: SiteNode): boolean {
    return !this.swarm.poweredOff.has(id) && !this.unplugged.has(id)
  }

  /** The leader plans after each report, so it sees every step of a node's history. */
  async #talkToLeader(node: SiteNode): Promise<void> {
    const { clock, random, unreachable } = this.swarm
    if (clock.monotonicMs() < (this.#syncAtMs.get(node.id) ?? 0)) return
    this.#syncAtMs.set(node.id, clock.monotonicMs() + random.integer(this.lagMs + 1))
    if (unreachable.has(node.id)) return
    node.sync()
    for (const report of node.reports.splice(0)) {
      const isRefused = report.type === 'restartTask' && !node.isWanted(report.predecessor)
      this.swarm.write([
        isRefused
          ? { type: 'observeTask', id: report.predecessor, nodeId: node.id, status: report.status }
          : report,
      ])
      await clock.advance(10)
    }
  }

  #listen(node: SiteNode): void {
    if (node.side === undefined) return
    const { pair, rule } = node.side
    const nowMs = this.swarm.clock.monotonicMs()
    const partner = this.node(partnerOf(pair, node.id) ?? '')
    const isPartnerUp = [node, partner].every(
      (each) => this.#isOnLan(each) && !this.split.has(each.id),
    )
    if (isPartnerUp && partner.side?.pair.id === pair.id) {
      const { turn, isPrimary } = partner.side.rule
      rule.onMessage({ id: pair.id, turn, activity: partner.activity }, nowMs)
      if (isPrimary && !rule.isPrimary && node.started.length === 0)
        this.#maybeCopy(partner, node, { id: pair.id, turn })
    } else if (rule.needsProbe(nowMs))
      rule.onProbe({ startedMs: nowMs, isConnected: this.#isOnLan(node), isPartnerUp }, nowMs)
  }

  #maybeCopy(from: SiteNode, to: SiteNode, stamp: Pick<Pair, 'id' | 'turn'>): void {
    const { contents, volumes } = this.disks
    const [source, old] = [from, to].map(({ id }) => volumes.get(`${id}/db`))
    const takenMs = this.swarm.clock.wallMs()
    const isRecent = takenMs - (old?.report?.takenMs ?? 0) < COPY_INTERVAL_MS
    if (source?.report === undefined || (isRecent && isDeepStrictEqual(to.copy, stamp))) return
    const { version } = source.report
    if (old?.report && !includes(version, old.report.version))
      contents.setAside(`${to.id}/db`, '20260101-000000-')
    const report = { version, state: 'copy', otherNodeId: from.id, takenMs } as const
    volumes.set(`${to.id}/db`, { writes: new Map(source.writes), copyOf: from.id, report })
    source.isSealed = true
    to.copy = stamp
  }

  #checkPair(): void {
    const { pair } = this
    if (pair === undefined) return
    const wanted = this.swarm.tasks(this.id).filter((task) => task.slot === 1 && shouldRun(task))
    const spare = wanted.filter((task) => isStandby(task) || task.nodeId === pair.standbyNodeId)
    ok(spare.length === 1, 'a slot has one standby, which has its node to itself')
    const before = this.#pairs.get(pair.id) ?? pair
    const nodeIds = [primaryIn(before, pair.turn), primaryIn(before, pair.turn + 1)]
    deepStrictEqual([pair.primaryNodeId, pair.standbyNodeId], nodeIds)
    ok(pair.turn >= before.turn, 'turns only go forward')
    this.#pairs.set(pair.id, pair)
  }
}
