/** A pair of nodes with real disks and start gates. The test plays the agents. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { LocalPair, PairCopy } from '../../../agent/standby/interfaces.ts'
import { defined } from '../../../base/assert.ts'
import { systemClock, type Clock } from '../../../base/clock.ts'
import { SwarmError, errorText } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { systemRandom } from '../../../base/random.ts'
import { until } from '../../../base/testing/until.ts'
import { createStartGate } from '../../../daemon/wiring/volumes.ts'
import type { Labels, MountSpec, TaskSpec } from '../../../store/specs/spec.ts'
import { primaryIn } from '../../../store/specs/standby.ts'
import { Store } from '../../../store/store.ts'
import { slotVolumesId, type VolumeClaim } from '../../../store/tables/slot-volumes.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import * as fixtures from '../../../store/testing/fixtures.ts'
import { testLoops } from '../../../store/testing/loops.ts'
import type { VolumeStore } from '../../../volumes/volume-store.ts'
import type { PairRequest } from '../messages.ts'
import { PAIR_METHOD, type RefreshStatus } from '../methods.ts'
import { PairCopier } from '../pairs/pair-copier.ts'
import { CopyNodes } from './copy-nodes.ts'

const NODES = { primaryNodeId: 'a', standbyNodeId: 'b' }
const PAIR = { ...NODES, id: 'pair', serviceId: 'service', slot: 1, turn: 0, delayMs: 30_000 }
export const DB: MountSpec = { Type: 'volume', Source: 'db', Target: '/data' }

export function specOf(Mounts = [DB], Image = 'db:1'): TaskSpec {
  return { ContainerSpec: { Image, Mounts } }
}

export class TestPair implements AsyncDisposable {
  readonly store = new Store()
  readonly disks: CopyNodes
  readonly a: PairNode
  readonly b: PairNode
  /** Is added to both of the nodes' clocks. */
  skippedMs = 0
  readonly clock: Clock = {
    ...systemClock,
    wallMs: () => systemClock.wallMs() + this.skippedMs,
    monotonicMs: () => systemClock.monotonicMs() + this.skippedMs,
  }
  /** Gets the type of each message or, within a session, of its step. */
  beforeMessage: (type: string) => unknown = () => undefined

  private constructor(disks: CopyNodes, Labels: Labels) {
    this.disks = disks
    disks.hasIdentities = true
    const spec = fixtures.serviceSpec('web', 1, { Labels, TaskTemplate: specOf() })
    fixtures.writeTo(
      this.store,
      {
        type: 'create',
        table: 'cluster',
        object: fixtures.clusterDraft(),
      },
      { type: 'create', table: 'nodes', object: fixtures.nodeDraft('a') },
      { type: 'create', table: 'nodes', object: fixtures.nodeDraft('b') },
      { type: 'create', table: 'services', object: fixtures.serviceDraft('service', spec) },
    )
    this.a = new PairNode(this, 'a')
    this.b = new PairNode(this, 'b')
  }

  /** `a` runs the task and has written `db/rows`. The nodes are not connected yet. */
  static async start(labels: Labels = {}, directories = {}): Promise<TestPair> {
    const pair = new TestPair(await CopyNodes.start(directories), labels)
    await Promise.all([pair.a.reboot(), pair.b.reboot()])
    await pair.a.run()
    pair.disks.write('a/db/rows', '1')
    pair.claim(defined(pair.a.task.status.volumes, 'the versions'))
    return pair
  }

  /** Records that the slot's data is on `a`. */
  claim(claims: readonly VolumeClaim[]): void {
    const [table, id] = ['slotVolumes', slotVolumesId('web', 1)] as const
    const current = { nodeId: 'a', hostname: 'a', volumes: ['db'] }
    const object = { id, serviceId: 'service', slot: 1, current, abandoned: [], claims }
    if (this.store.get(table, id)) fixtures.writeTo(this.store, { type: 'remove', table, id })
    fixtures.writeTo(this.store, { type: 'create', table, object })
  }

  disconnect(): void {
    for (const node of [this.a, this.b]) node.set({ partner: undefined })
  }

  /** Reconnects the nodes, deposes an outdated primary, and waits for the copy that follows. */
  async connect(): Promise<void> {
    this.disconnect()
    const nodes = [this.a, this.b]
    const turn = Math.max(...nodes.map(({ local }) => local.turn))
    for (const node of nodes.filter(({ id }) => id !== primaryIn(PAIR, turn))) {
      await node.stop()
      node.set({ turn, isPrimary: false, verdict: 'stand-by' })
    }
    for (const node of nodes) node.set({ partner: { id: PAIR.id, turn, activity: 'idle' } })
    await this.settled()
  }

  /** Waits for the passes that are due, including those that each node causes on the other. */
  async settled(): Promise<void> {
    for (const node of [this.a, this.b, this.a, this.b]) await node.settled()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.a.close(), this.b.close()])
    await this.disks[Symbol.asyncDispose]()
  }
}

export class PairNode {
  readonly id: string
  local: LocalPair
  /** The delay that the node's loop has last asked for. */
  nextPassMs = 0
  settled = (): Promise<void> => Promise.resolve()
  readonly #pair: TestPair
  readonly #listeners = new Set<() => void>()
  #copier: PairCopier | undefined
  #taskCount = 0

  constructor(pair: TestPair, id: string) {
    const isPrimary = id === 'a'
    const { meta } = defined(pair.store.get('services', 'service'), 'the service')
    this.id = id
    this.#pair = pair
    this.local = {
      pair: PAIR,
      partnerNodeId: isPrimary ? 'b' : 'a',
      turn: 0,
      isPrimary,
      verdict: isPrimary ? 'run' : 'stand-by',
      task: { ...fixtures.taskDraft(id, { nodeId: id, spec: specOf() }), meta },
      activity: 'idle',
      isStopped: true,
      acceptsStale: false,
      partner: undefined,
    }
    pair.disks.meshOf(id).handle(PAIR_METHOD, async (request, from) => {
      await pair.beforeMessage(typeOf(request))
      if (this.#copier === undefined) throw new SwarmError('UNAVAILABLE', 'it is down')
      return await this.#copier.onRequest(request, from)
    })
  }

  get task(): Task {
    return defined(this.local.task, 'a task')
  }

  get volumes(): VolumeStore {
    return this.#pair.disks.node(this.id).volumes
  }

  get copy(): PairCopy {
    return defined(this.#copier, 'the copier').copyOf(this.local)
  }

  refresh(sinceMs?: number): RefreshStatus {
    return defined(this.#copier, 'the copier').refresh(PAIR.id, sinceMs)
  }

  set(fields: Partial<LocalPair>): void {
    this.local = { ...this.local, ...fields }
    for (const listener of this.#listeners) listener()
  }

  replaceTask(fields: Partial<Task> = {}): void {
    this.set({ task: { ...this.task, ...fields, id: `${this.id}${++this.#taskCount}` } })
  }

  /** Passes the start gate, or returns the reason why the task would wait. */
  async open(task = this.task): Promise<string | undefined> {
    const { store, clock, disks } = this.#pair
    mkdirSync(join(disks.directory, this.id, 'containers', task.id), { recursive: true })
    const gate = createStartGate({ clock, store, volumes: this.volumes })
    const { signal } = new AbortController()
    try {
      const volumes = (await gate.prepare({ task, files: [] }, { signal, onWaiting })) ?? []
      const started = { ...task, status: { ...task.status, volumes } }
      if (task === this.task) this.set({ task: started, activity: 'starting', isStopped: false })
      return undefined
    } catch (error) {
      if (!errorText(error).startsWith('waiting for')) throw error
      return errorText(error)
    }
  }

  /** Starts the task and makes it healthy. On the standby, that is a takeover. */
  async run(): Promise<void> {
    this.set({ verdict: 'run' })
    const reason = await this.open()
    if (reason !== undefined) throw new Error(reason)
    const { turn, isPrimary } = this.local
    this.set({ activity: 'running', isPrimary: true, turn: isPrimary ? turn : turn + 1 })
  }

  async stop(): Promise<void> {
    if (this.local.isStopped) return
    await this.volumes.release(this.task.id)
    this.set({ activity: 'idle', isStopped: true })
    this.replaceTask()
  }

  /** Stops the task for the partner's request, and waits for the grant. */
  async yieldToStandby(request: string): Promise<void> {
    const partner = { ...defined(this.local.partner, 'a partner'), request }
    this.set({ verdict: 'yield', partner })
    await this.stop()
    await until(() => this.copy.granted === request)
  }

  async reboot(whileDown?: () => void): Promise<void> {
    const { store, clock, disks } = this.#pair
    await this.close()
    await this.stop()
    whileDown?.()
    await disks.restart(this.id)
    const after: Clock['after'] = (delayMs, callback) => {
      this.nextPassMs = delayMs
      return clock.after(delayMs, callback)
    }
    const runner = testLoops({ store, clock: { ...clock, after } }, this.id)
    const components: Parameters<typeof PairCopier.open>[0] = {
      clock,
      store,
      log: silentLogger,
      random: systemRandom,
      nodeId: this.id,
      volumes: this.volumes,
      diskSpace: disks.node(this.id).diskSpace,
      mesh: disks.meshOf(this.id),
      loadCopies: () => Promise.resolve(disks.node(this.id).copies),
      mountsOf: ({ spec }) => spec.ContainerSpec.Mounts ?? [],
      loops: {
        add: (loop) => {
          const handle = runner.add(loop)
          this.settled = () => handle.settled()
          return handle
        },
      },
      pairs: {
        list: () => [this.local],
        onChange: (listener) => {
          this.#listeners.add(listener)
          return () => this.#listeners.delete(listener)
        },
      },
    }
    this.#copier = await PairCopier.open(components, join(disks.directory, this.id, 'pairs'))
    await this.settled()
  }

  async close(): Promise<void> {
    await this.#copier?.[Symbol.asyncDispose]()
    this.#copier = undefined
  }
}

function onWaiting(reason: string): Promise<void> {
  return Promise.reject(new Error(reason))
}

function typeOf({ body }: PairRequest): string {
  if (body.type !== 'session') return body.type
  return body.request.type === 'start' ? body.request.step.type : body.request.type
}
