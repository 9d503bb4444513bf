/**
 * Brings the copies of images that this node is to have (`store/tables/image-copies.ts`), one at a
 * time and after another, and tells the swarm what became of them.
 *
 *   wanted ──► fetched ──► present ──(looked after now and then: a user may have removed it)
 *      └─ no room ──► full ──► tried again when the disk has more room than it had then
 */
import { backoffMs } from '../../../base/backoff.ts'
import type { Clock, Timer } from '../../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/log.ts'
import { LatestTask } from '../../../base/latest-task.ts'
import type { Images } from '../../../image/ports.ts'
import { reportText } from '../../../store/report-limits.ts'
import type { ImageCopy } from '../../../store/tables/image-copies.ts'
import type { Proposer } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'

/** First and longest pause after an image could not be fetched, milliseconds; doubles between. */
const RETRY_FIRST_MS = 5_000
const RETRY_LONGEST_MS = 10 * 60_000

/** Pause before the swarm is told again that could not be. */
const TELL_MS = 5_000

/** Between two looks at an image that is there: what a user removed comes back. */
const CHECK_MS = 60_000

/** Between two looks at a disk without room. */
const ROOM_MS = 30_000

/**
 * How much more room a disk must have than when an image did not fit. Trying costs what is fetched
 * in vain, over links that may be dear.
 */
const ROOM_GAINED_BYTES = 16 * 1024 ** 2

const UNWANTED = new SwarmError('ABORTED', 'image: its copy is not wanted here any more')

interface Components {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly images: Pick<Images, 'ensure' | 'find'>
  /** Of the disk that images are on. */
  readonly freeBytes: () => Promise<number>
  readonly clock: Clock
  readonly log: Logger
}

type Outcome = Pick<ImageCopy, 'state' | 'message'>

/** What is remembered of a copy. */
interface Visit {
  /** When to look at it next; monotonic. */
  readonly dueMs: number
  readonly outcome: Outcome
  /** In a row. */
  readonly failures: number
  /** That were free then. */
  readonly freeBytes: number
}

/** Follows this node's copies. */
export class CopyFetcher {
  readonly #components: Components
  readonly #nodeId: string
  readonly #stop = new AbortController()
  readonly #task: LatestTask<'look'>
  readonly #visits = new Map<string, Visit>()
  /** The copy that is being fetched; ended when it is not wanted any more. */
  #fetching: { readonly id: string; readonly controller: AbortController } | undefined
  #undo: () => void = () => {}
  #timer: Timer | undefined

  constructor(components: Components, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#task = new LatestTask<'look'>(
      () => this.#look(),
      (error) => {
        if (this.#stop.signal.aborted) return
        components.log.error({ err: errorText(error) }, 'copies of images are not looked after')
        this.#lookIn(RETRY_LONGEST_MS)
      },
    )
  }

  start(): void {
    const { store } = this.#components
    this.#undo = store.onCommit((commit) => {
      const concerns =
        commit.type === 'restored' || commit.changes.some(({ table }) => table === 'imageCopies')
      if (!concerns) return
      const { id = '', controller } = this.#fetching ?? {}
      if (store.get('imageCopies', id) === undefined) controller?.abort(UNWANTED)
      this.#task.request('look')
    })
    this.#task.request('look')
  }

  async stop(): Promise<void> {
    this.#undo()
    this.#stop.abort(new SwarmError('SHUTTING_DOWN', 'images: node is stopping'))
    await this.#task.settled()
    this.#timer?.cancel()
  }

  #lookIn(waitMs: number): void {
    this.#timer?.cancel()
    this.#timer = this.#components.clock.after(waitMs, () => this.#task.request('look'))
  }

  async #look(): Promise<void> {
    while (!this.#stop.signal.aborted) {
      const [next] = this.#own().toSorted((a, b) => this.#dueMs(a) - this.#dueMs(b))
      if (next === undefined) return
      const waitMs = this.#dueMs(next) - this.#components.clock.monotonicMs()
      if (waitMs > 0) {
        this.#lookIn(waitMs)
        return
      }
      await this.#attend(next)
    }
  }

  /** This node's copies; others are forgotten. */
  #own(): readonly ImageCopy[] {
    const copies = this.#components.store.find('imageCopies', 'nodeId', this.#nodeId)
    const ids = new Set(copies.map(({ id }) => id))
    for (const id of this.#visits.keys()) if (!ids.has(id)) this.#visits.delete(id)
    return copies
  }

  #dueMs({ id }: ImageCopy): number {
    return this.#visits.get(id)?.dueMs ?? 0
  }

  async #attend(copy: ImageCopy): Promise<void> {
    const { clock, store, freeBytes } = this.#components
    const known = this.#visits.get(copy.id)
    const outcome = (await this.#sameAsBefore(known)) ?? (await this.#bring(copy))
    if (store.get('imageCopies', copy.id) === undefined) return
    const isTold = await this.#tell(copy, outcome)
    const failures = outcome.state === 'wanted' ? (known?.failures ?? 0) + 1 : 0
    const pauseMs = {
      present: isTold ? CHECK_MS : TELL_MS,
      full: isTold ? ROOM_MS : TELL_MS,
      wanted: backoffMs(failures - 1, { minMs: RETRY_FIRST_MS, maxMs: RETRY_LONGEST_MS }),
    }[outcome.state]
    const visit = { outcome, failures, dueMs: clock.monotonicMs() + pauseMs }
    const isSame = outcome === known?.outcome
    this.#visits.set(copy.id, {
      ...visit,
      freeBytes: isSame ? known.freeBytes : await freeBytes(),
    })
  }

  /** The outcome of the last visit, if that was that there is no room, and there is no more. */
  async #sameAsBefore(known: Visit | undefined): Promise<Outcome | undefined> {
    if (known?.outcome.state !== 'full') return undefined
    const gained = (await this.#components.freeBytes()) - known.freeBytes
    return gained < ROOM_GAINED_BYTES ? known.outcome : undefined
  }

  async #bring({ id, image, state }: ImageCopy): Promise<Outcome> {
    const { images, log } = this.#components
    const controller = new AbortController()
    this.#fetching = { id, controller }
    const signal = AbortSignal.any([this.#stop.signal, controller.signal])
    try {
      const isThere = state === 'present' && (await images.find(image)) !== undefined
      if (!isThere) {
        await images.ensure(image, { signal })
        log.info({ image }, 'copy of an image is here')
      }
      return { state: 'present', message: '' }
    } catch (error) {
      this.#stop.signal.throwIfAborted()
      log.debug({ image, err: errorText(error) }, 'copy of an image cannot be had yet')
      const isFull = isSwarmError(error, 'STORAGE_FULL')
      return { state: isFull ? 'full' : 'wanted', message: reportText(errorText(error)) }
    } finally {
      this.#fetching = undefined
    }
  }

  /** Returns whether the swarm knows. Of reasons that vary it learns the first. */
  async #tell(copy: ImageCopy, { state, message }: Outcome): Promise<boolean> {
    const { id, nodeId } = copy
    if (copy.state === state && (copy.message === '') === (message === '')) return true
    try {
      const { signal } = this.#stop
      const report = { type: 'observeCopy', id, nodeId, state, message } as const
      await this.#components.proposer.propose([report], { signal })
      return true
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.debug({ err: errorText(error) }, 'cannot report on copies yet')
      return false
    }
  }
}
