/**
 * Keeps this node's records in the `volumes` table equal to its disk, while the swarm has the
 * `volumeIdentities` feature, except for a pair's routine copies. It compares the two whenever
 * either changes, and has no timer while they agree. It also gives identities to the volumes that
 * the swarm used before it had the feature, and to those that a service requires.
 */
import type { Logger } from '../base/log.ts'
import { features } from '../store/features.ts'
import type { Loops, LoopHandle } from '../store/loops/loop.ts'
import { REPORTED_VOLUMES_MAX } from '../store/report-limits.ts'
import { requiredVolumes } from '../store/specs/compose-mounts.ts'
import { VOLUME_NAME } from '../store/specs/local-volume.ts'
import type { Service } from '../store/tables/services.ts'
import type { Task } from '../store/tables/tasks.ts'
import { nextReport, storedVolumeId, type VolumeReport } from '../store/tables/volumes.ts'
import { TRANSACTION_ACTIONS_MAX } from '../store/transactions/transaction.ts'
import type { Action, Proposer } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import type { FormerUse, IdentitySwarm } from './volume-identities.ts'
import type { VolumeStore } from './volume-store.ts'

/** How long a report waits so that other reports can be batched with it. */
const COALESCE_MS = 5

export interface ReporterComponents {
  readonly loops: Loops
  readonly log: Logger
  readonly store: StoreView
  readonly proposer: Proposer
  readonly volumes: VolumeStore
  /** Returns the names of the volumes that hold a stored task's node-local data. */
  readonly dataVolumesOf: (task: Task) => readonly string[]
}

export class VolumeReporter implements IdentitySwarm, AsyncDisposable {
  readonly nodeId: string
  readonly #components: ReporterComponents
  readonly #loop: LoopHandle
  /** Removals that have yet to be reported. */
  readonly #removed = new Map<string, VolumeReport>()
  /** Nothing is reported until the whole disk has been read. */
  #hasReadDisk = false
  #formerUses: ReadonlyMap<string, FormerUse> | undefined

  constructor(components: ReporterComponents, nodeId: string) {
    const { loops, volumes } = components
    this.nodeId = nodeId
    this.#components = components
    volumes.identities.swarm = this
    this.#loop = loops.add({
      name: 'volume reports',
      runsOn: 'all',
      isCore: true,
      wakesOn: ({ table, before, after }) => {
        if (table === 'services') return after !== undefined && this.#requiredBy(after).length > 0
        return table === 'volumes' ? (after ?? before)?.nodeId === nodeId : table === 'cluster'
      },
      subscribe: (wake) =>
        volumes.identities.onChange((name, report) => {
          if (report?.state === 'removed' && this.hasIdentities) this.#removed.set(name, report)
          wake()
        }),
      debounceMs: COALESCE_MS,
      backoff: { minMs: 100, maxMs: 5_000 },
      isNeeded: () => this.hasIdentities,
      load: ({ signal }) => ({ pass: () => this.#report(signal) }),
    })
  }

  get hasIdentities(): boolean {
    return features(this.#components.store).volumeIdentities
  }

  formerUse(name: string): FormerUse | undefined {
    return this.#hasReadDisk ? undefined : this.#findFormerUses().get(name)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#components.volumes.identities.swarm = undefined
    await this.#loop[Symbol.asyncDispose]()
  }

  async #report(signal: AbortSignal): Promise<number> {
    if (!this.#hasReadDisk) await this.#readDisk(signal)
    await this.#identifyRequired()
    const removed = [...this.#removed].slice(0, TRANSACTION_ACTIONS_MAX)
    const actions = this.#actions().slice(0, TRANSACTION_ACTIONS_MAX)
    if (actions.length > 0) await this.#components.proposer.propose(actions, { signal })
    for (const [name, report] of removed)
      if (this.#removed.get(name) === report) this.#removed.delete(name)
    return actions.length > 0 ? COALESCE_MS : Infinity
  }

  async #readDisk(signal: AbortSignal): Promise<void> {
    const { identities, copies } = this.#components.volumes
    const formerUses = this.#findFormerUses()
    for (const name of new Set([...(await copies.names()), ...formerUses.keys()])) {
      signal.throwIfAborted()
      await this.#identify(name, async () => {
        const needsOne = formerUses.has(name) || (await copies.marker(name)) !== undefined
        await (needsOne ? identities.ensure(name) : identities.read(name))
      })
    }
    this.#hasReadDisk = true
    this.#formerUses = undefined
  }

  #requiredBy({ spec }: Service): string[] {
    return requiredVolumes(this.#components.store, spec.TaskTemplate)
  }

  async #identifyRequired(): Promise<void> {
    const { store, volumes } = this.#components
    for (const name of new Set(store.list('services').flatMap((each) => this.#requiredBy(each)))) {
      if (volumes.identities.reports.has(name) || !VOLUME_NAME.test(name)) continue
      await this.#identify(name, () => volumes.identities.ensure(name))
    }
  }

  /** One damaged volume must not keep the others from being reported. */
  async #identify(name: string, read: () => Promise<unknown>): Promise<void> {
    const { volumes, log } = this.#components
    try {
      await volumes.exclusively([name], read)
    } catch (error) {
      log.error({ volume: name, err: error }, 'cannot read the identity of a volume')
    }
  }

  /** A node that has reported any volume has finished its migration. */
  #findFormerUses(): ReadonlyMap<string, FormerUse> {
    if (this.#formerUses !== undefined) return this.#formerUses
    const { store, dataVolumesOf } = this.#components
    const uses = new Map<string, FormerUse>()
    this.#formerUses = uses
    if (store.find('volumes', 'nodeId', this.nodeId).length > 0) return uses
    const live = store.find('tasks', 'nodeId', this.nodeId).flatMap((task) => dataVolumesOf(task))
    for (const { current, abandoned, renamed = [], copies = [] } of store.list('slotVolumes')) {
      for (const { nodeId, volumes } of [current, ...abandoned, ...renamed])
        if (nodeId === this.nodeId) live.push(...volumes)
      for (const { nodeId, volume, takenMs, isLeftover } of copies)
        if (nodeId === this.nodeId)
          uses.set(volume, { state: isLeftover ? 'leftover' : 'copy', takenMs })
    }
    for (const name of live) if (!uses.has(name)) uses.set(name, { state: 'live' })
    return uses
  }

  /** Returns the changes that the table needs. A removal precedes a new volume of the same name. */
  #actions(): readonly Action[] {
    const { store, volumes } = this.#components
    const { nodeId } = this
    const wanted = new Map(this.#removed)
    for (const [name, report] of volumes.identities.reports)
      if (!wanted.has(name)) wanted.set(name, report)
    const rows = store.find('volumes', 'nodeId', nodeId)
    let room = REPORTED_VOLUMES_MAX - rows.length
    const actions: Action[] = []
    for (const [name, report] of wanted) {
      const row = store.get('volumes', storedVolumeId(nodeId, name))
      const isRoutine = features(store).laggingReports && volumes.identities.isRoutine(name)
      const next = row && !this.#removed.has(name) ? nextReport(row, report, isRoutine) : report
      if (next === undefined) continue
      const object = { id: storedVolumeId(nodeId, name), nodeId, name, ...next }
      if (row === undefined) {
        if (room-- > 0) actions.push({ type: 'create', table: 'volumes', object })
      } else actions.push({ type: 'update', table: 'volumes', object, version: row.meta.version })
    }
    for (const { id, name, state } of rows)
      if (!wanted.has(name) && state !== 'removed')
        actions.push({ type: 'remove', table: 'volumes', id })
    return actions
  }
}
