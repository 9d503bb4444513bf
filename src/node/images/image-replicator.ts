/**
 * Fetches the image copies assigned to this node (`store/tables/image-copies.ts`), one at a time,
 * and reports their state to the swarm.
 *
 *   wanted ──► fetched ──► present ──(checked periodically: a user may have removed it)
 *      └─ no space ──► full ──► retried once the disk has more free space
 */
import { backoffMs } from '../../base/backoff.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { Images, LookupOptions } from '../../image/interfaces.ts'
import { features } from '../../store/features.ts'
import type { Loop, LoopContext } from '../../store/loops/loop.ts'
import { truncateReportText } from '../../store/report-limits.ts'
import type { ImageCopy } from '../../store/tables/image-copies.ts'
import { POLICY_ID } from '../../store/tables/policy.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Bounds of the exponential backoff after a failed fetch. */
const RETRY_MIN_MS = 5_000
const RETRY_MAX_MS = 10 * 60_000

/** Delay before retrying a report that could not be delivered. */
const REPORT_RETRY_MS = 5_000

/** Interval between checks that an image is still present, in case a user removed it. */
const CHECK_INTERVAL_MS = 60_000

/** Interval between checks of a full disk. */
const DISK_CHECK_INTERVAL_MS = 30_000

/**
 * How much space must be freed before retrying an image that did not fit. A failed attempt wastes a
 * download, possibly over an expensive link.
 */
const SPACE_FREED_BYTES_MIN = 16 * 1024 ** 2

const NO_LONGER_NEEDED = new SwarmError('ABORTED', 'image: this node no longer needs a copy')

interface Components extends ClockAndLog {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly images: Pick<Images, 'ensure' | 'find' | 'signatures'>
  /** Returns the free space on the disk that holds the images. */
  readonly freeBytes: () => Promise<number>
}

type Outcome = Pick<ImageCopy, 'state' | 'message'>

/** The result of the most recent check of a copy. */
interface CheckResult {
  /** Monotonic time of the next check. */
  readonly nextCheckMs: number
  readonly outcome: Outcome
  /** Number of consecutive failures. */
  readonly failures: number
  /** The store's index when the check began. */
  readonly index: number
  /** Free disk space when this outcome first occurred. */
  readonly freeBytes: number
}

export function imageReplicationLoop(components: Components, nodeId: string): Loop {
  return {
    name: 'image replication',
    runsOn: 'all',
    isCore: true,
    wakesOn: ['imageCopies', 'imageNames'],
    backoff: { minMs: RETRY_MIN_MS, maxMs: RETRY_MAX_MS },
    load: (context) => new ImageReplicator({ ...components, ...context }, nodeId),
  }
}

class ImageReplicator {
  readonly #components: Components & LoopContext
  readonly #nodeId: string
  readonly #results = new Map<string, CheckResult>()
  readonly #signatures = new Lazy(
    async () => new (await import('./signature-copies.ts')).SignatureCopies(this.#components),
  )

  constructor(components: Components & LoopContext, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
  }

  async pass(): Promise<number> {
    for (;;) {
      this.#components.signal.throwIfAborted()
      this.#retryFailuresAfterLoad()
      const [next] = this.#assignedCopies().toSorted(
        (a, b) => this.#nextCheckMs(a) - this.#nextCheckMs(b),
      )
      if (next === undefined) return Infinity
      const waitMs = this.#nextCheckMs(next) - this.#components.clock.monotonicMs()
      if (waitMs > 0) return waitMs
      await this.#check(next)
    }
  }

  /** Returns this node's copies, and forgets the results for any others. */
  #assignedCopies(): readonly ImageCopy[] {
    const copies = this.#components.store.find('imageCopies', 'nodeId', this.#nodeId)
    const ids = new Set(copies.map(({ id }) => id))
    for (const id of this.#results.keys()) if (!ids.has(id)) this.#results.delete(id)
    return copies
  }

  /** An image that a manager has just loaded may be the one that a failed fetch was missing. */
  #retryFailuresAfterLoad(): void {
    for (const [id, result] of this.#results) {
      const names = result.failures === 0 ? [] : this.#components.store.list('imageNames')
      if (!names.some(({ meta }) => meta.version > result.index)) continue
      // The backoff resumes if this attempt fails too.
      this.#results.set(id, { ...result, nextCheckMs: 0 })
    }
  }

  #nextCheckMs({ id }: ImageCopy): number {
    return this.#results.get(id)?.nextCheckMs ?? 0
  }

  async #check(copy: ImageCopy): Promise<void> {
    const { clock, store, freeBytes } = this.#components
    const { index } = store
    const previous = this.#results.get(copy.id)
    const outcome = (await this.#outcomeIfStillFull(previous)) ?? (await this.#fetch(copy))
    if (store.get('imageCopies', copy.id) === undefined) return
    const isReported = await this.#report(copy, outcome)
    const failures = outcome.state === 'wanted' ? (previous?.failures ?? 0) + 1 : 0
    const pauseMs = {
      present: isReported ? CHECK_INTERVAL_MS : REPORT_RETRY_MS,
      full: isReported ? DISK_CHECK_INTERVAL_MS : REPORT_RETRY_MS,
      wanted: backoffMs(failures - 1, { minMs: RETRY_MIN_MS, maxMs: RETRY_MAX_MS }),
    }[outcome.state]
    const result = { outcome, failures, index, nextCheckMs: clock.monotonicMs() + pauseMs }
    const isSame = outcome === previous?.outcome
    this.#results.set(copy.id, {
      ...result,
      freeBytes: isSame ? previous.freeBytes : await freeBytes(),
    })
  }

  /**
   * Returns the previous outcome if the disk was full and not enough space has been freed since.
   */
  async #outcomeIfStillFull(previous: CheckResult | undefined): Promise<Outcome | undefined> {
    if (previous?.outcome.state !== 'full') return undefined
    const freed = (await this.#components.freeBytes()) - previous.freeBytes
    return freed < SPACE_FREED_BYTES_MIN ? previous.outcome : undefined
  }

  async #fetch({ id, image, state }: ImageCopy): Promise<Outcome> {
    const { images, log, store } = this.#components
    const controller = new AbortController()
    const unsubscribe = store.onCommit(() => {
      if (store.get('imageCopies', id) === undefined) controller.abort(NO_LONGER_NEEDED)
    })
    const signal = AbortSignal.any([this.#components.signal, controller.signal])
    try {
      const isPresent = state === 'present' && (await images.find(image)) !== undefined
      // With a digest, Docker Hub can only send the image that was chosen.
      const mayUseHub = features(store).hubNames && image.includes('@')
      const options: LookupOptions = { signal, lookup: mayUseHub ? 'hub' : undefined }
      if (!isPresent) {
        await images.ensure(image, options)
        log.info({ image }, 'fetched image copy')
      }
      const keys = store.get('policies', POLICY_ID)?.spec.admission.signatures?.cosignKeys ?? []
      if (keys.length > 0) await (await this.#signatures.get()).fetch(image, keys, options)
      return { state: 'present', message: '' }
    } catch (error) {
      this.#components.signal.throwIfAborted()
      log.debug({ image, err: error }, 'cannot fetch image copy yet')
      const isFull = isSwarmError(error, 'STORAGE_FULL')
      return { state: isFull ? 'full' : 'wanted', message: truncateReportText(errorText(error)) }
    } finally {
      unsubscribe()
    }
  }

  /**
   * Reports an outcome and returns whether the swarm has recorded it. Of several consecutive
   * errors, only the first is reported.
   */
  async #report(copy: ImageCopy, { state, message }: Outcome): Promise<boolean> {
    const { id, nodeId } = copy
    if (copy.state === state && (copy.message === '') === (message === '')) return true
    try {
      const { signal } = this.#components
      const report = { type: 'observeCopy', id, nodeId, state, message } as const
      await this.#components.proposer.propose([report], { signal })
      return true
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.debug({ err: error }, 'cannot report image copy state yet')
      return false
    }
  }
}
