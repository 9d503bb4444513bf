/** Follows this node's pairs, and passes each request to the pair that it concerns. */
import type {
  LocalPair,
  LocalPairs,
  PairCopies,
  PairCopy,
} from '../../../agent/standby/interfaces.ts'
import { SwarmError } from '../../../base/errors.ts'
import { hostnameOf } from '../../../control/volumes/move-text.ts'
import type { Loops } from '../../../store/loops/loop.ts'
import type { Backup } from '../../../store/tables/backups.ts'
import { slotKey, type Task } from '../../../store/tables/tasks.ts'
import type { PairGuard, PairVerdict } from '../../../volumes/pair-guard.ts'
import type { PairRequest } from '../messages.ts'
import { unknownPairError, type RefreshStatus } from '../methods.ts'
import { removeOldest } from './kept-volumes.ts'
import type { PairComponents } from './pair-data.ts'
import { PairRecords } from './pair-records.ts'
import { PairVolumes, waitFor } from './pair-volumes.ts'

interface Components extends PairComponents {
  readonly loops: Loops
  readonly pairs: LocalPairs
}

export class PairCopier implements PairCopies, PairGuard {
  readonly #components: Components
  readonly #pairs = new Map<string, PairVolumes>()
  readonly #dissolving = new Set<Promise<void>>()
  readonly #unsubscribe: () => void
  #isClosed = false

  private constructor(components: Components) {
    this.#components = components
    this.#unsubscribe = components.pairs.onChange(() => this.#follow())
    components.volumes.pairs = this
  }

  /** `directory` holds the pairs' records. */
  static async open(
    components: Omit<Components, 'records'>,
    directory: string,
  ): Promise<PairCopier> {
    const pairs = new PairCopier({ ...components, records: await PairRecords.open(directory) })
    for (const { data } of pairs.#follow()) {
      // The volume counts as missing, and must not keep the node's other tasks from starting.
      await data.refresh('ensure').catch((err: unknown) => {
        components.log.error({ pair: data.local.pair.id, err }, "cannot read a pair's volumes")
      })
    }
    return pairs
  }

  copyOf(local: LocalPair): PairCopy {
    return this.#isClosed ? { state: 'missing' } : this.#update(local).copy
  }

  /** @throws PERMISSION_DENIED unless `from` is the partner; UNAVAILABLE, FAILED_PRECONDITION */
  async onRequest(request: PairRequest, from: string): Promise<unknown> {
    const pair = this.#find(request.pairId)
    if (pair.data.local.partnerNodeId !== from)
      throw new SwarmError('PERMISSION_DENIED', `node ${from} is not in this pair`)
    return await pair.onRequest(request)
  }

  /** See `REFRESH_METHOD`. @throws UNAVAILABLE, FAILED_PRECONDITION */
  refresh(pairId: string, sinceMs?: number): RefreshStatus {
    const nowMs = this.#components.clock.monotonicMs()
    // The clock starts again when the daemon does.
    return this.#find(pairId).refresh(Math.min(nowMs, sinceMs ?? nowMs))
  }

  async beforeStart(task: Task, names: readonly string[]): Promise<PairVerdict | undefined> {
    const own = this.#follow().find(({ data }) => slotKey(data.local.pair) === slotKey(task))
    if (own !== undefined) return await own.beforeStart(names)
    const hostname = hostnameOf(this.#components.store, task.nodeId)
    for (const name of names) {
      const obstacle = (await this.examine(name))?.obstacle
      if (obstacle !== undefined) return waitFor(`node ${hostname} ${obstacle}`, [])
    }
    return undefined
  }

  async examine(name: string): ReturnType<PairGuard['examine']> {
    const pair = this.#follow().find(({ data }) => data.names.includes(name))
    return await pair?.examine(name)
  }

  async reclaimForBackup(backup: Backup, bytes: number, signal: AbortSignal): Promise<void> {
    const pair = this.#follow().find(({ data }) => slotKey(data.local.pair) === slotKey(backup))
    if (pair === undefined) return
    const goal = { targets: [bytes], purpose: 'backup', followsTakeover: false } as const
    await removeOldest(this.#components, pair.data, { ...goal, backup, signal })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true
    this.#unsubscribe()
    for (const pair of this.#pairs.values()) await pair[Symbol.asyncDispose]()
    await Promise.all(this.#dissolving)
    this.#components.volumes.pairs = undefined
  }

  #find(pairId: string): PairVolumes {
    const pair = this.#follow().find(({ data }) => data.local.pair.id === pairId)
    if (pair === undefined) throw unknownPairError()
    return pair
  }

  /** Brings the pairs up to date, and returns them. */
  #follow(): readonly PairVolumes[] {
    if (this.#isClosed) return [...this.#pairs.values()]
    const current = this.#components.pairs.list().map((local) => this.#update(local))
    for (const [id, pair] of this.#pairs) {
      if (current.includes(pair)) continue
      this.#pairs.delete(id)
      const ended = this.#dissolve(id, pair).then(() => void this.#dissolving.delete(ended))
      this.#dissolving.add(ended)
    }
    return current
  }

  #update(local: LocalPair): PairVolumes {
    const pair = this.#pairs.get(local.pair.id) ?? new PairVolumes(this.#components, local)
    this.#pairs.set(local.pair.id, pair)
    pair.update(local)
    return pair
  }

  /** The volumes stay. Never rejects. */
  async #dissolve(id: string, pair: PairVolumes): Promise<void> {
    const { records, log } = this.#components
    try {
      await pair[Symbol.asyncDispose]()
      if (!this.#pairs.has(id)) await records.remove(id)
    } catch (err) {
      log.warn({ pair: id, err }, 'could not delete the record of a former pair')
    }
  }
}
