/**
 * The owner of the data directory's disk space. Components register the data that they can do
 * without. It is deleted in one fixed order, and only until there is enough space, either for a
 * caller or to bring the disk back under `USED_FRACTION_MAX`.
 *
 * Other programs can keep the disk above that share forever. Unless something needs the room, a
 * source therefore keeps whatever would soon be fetched or built again.
 */
import type { ClockAndLog } from '../base/components.ts'
import { pause, rejectOnAbort } from '../base/deadline.ts'
import { SwarmError, errorText, isDiskFullError, isSwarmError } from '../base/errors.ts'
import { SerialQueue } from '../base/serial-queue.ts'
import { bytesAboveReserve, diskUsage, exceedsDisk } from './disk-space.ts'

const ORDER = [
  'old channel images',
  'fetched images',
  'build cache',
  'backup cache',
  'pulled images',
  'partial images',
  'partial volume copies',
] as const

export type ReplaceableKind = (typeof ORDER)[number]

const USED_FRACTION_MAX = 0.8
export const CHECK_INTERVAL_MS = 60_000
/** How often the sources are asked again while the disk stays above the limit. */
const RETRY_INTERVAL_MS = 10 * 60_000

export interface Shortage {
  /** Whether work fails without the room, as opposed to the disk merely being well filled. */
  readonly isUrgent: boolean
  readonly isOver: () => Promise<boolean>
}

const UNKNOWN_SHORTAGE: Shortage = { isUrgent: true, isOver: () => Promise.resolve(false) }

/** Resolves to whether it has deleted anything. @throws if replaceable data may be left */
export type Source = (shortage: Shortage) => Promise<boolean>

interface RoomOptions {
  readonly signal?: AbortSignal | undefined
  /**
   * Set by a caller that will delete irreplaceable data next. Unless the bytes fit, every source is
   * emptied. If this is true, the call throws UNAVAILABLE when one of them fails.
   */
  readonly mustExhaust?: boolean
}

export type DiskSpace = Pick<Reclaimer, 'reclaim'>

/** A STORAGE_FULL error for data that is larger than the disk, so that deleting cannot help. */
export class TooLargeError extends SwarmError {}

function isTooLarge(error: unknown): boolean {
  return error instanceof TooLargeError || (error instanceof Error && isTooLarge(error.cause))
}

export class Reclaimer {
  readonly #components: ClockAndLog
  readonly #directory: string
  readonly #sources = new Map<ReplaceableKind, Source>()
  readonly #steps = new SerialQueue()

  constructor(components: ClockAndLog, dataDirectory: string) {
    this.#components = components
    this.#directory = dataDirectory
  }

  register(kind: ReplaceableKind, source: Source): Disposable {
    this.#sources.set(kind, source)
    return { [Symbol.dispose]: () => void this.#sources.delete(kind) }
  }

  /**
   * Deletes replaceable data until `neededBytes` fit above the reserve. If they already fit, or
   * would not fit on an empty disk, it only measures. Images are skipped if a transfer does not end
   * soon, so the caller must not hold the image store's lock.
   * @returns the bytes that are now available, which may be negative
   */
  async reclaim(neededBytes: number, { signal, mustExhaust }: RoomOptions = {}): Promise<number> {
    const available = (): Promise<number> => bytesAboveReserve(this.#directory)
    const bytes = await available()
    if (bytes >= neededBytes) return bytes
    if (mustExhaust === undefined && exceedsDisk(this.#directory, neededBytes)) return bytes
    const isOver = async (): Promise<boolean> => (await available()) >= neededBytes
    const failure = await this.#relieve({ isUrgent: true, isOver }, signal)
    if (mustExhaust === true && failure !== undefined) throw failure
    return await available()
  }

  /** For work of unknown size: while it fills the disk, deletes the next kind and runs it again. */
  async retryIfFull<T>(work: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    const kinds = [...ORDER]
    for (;;) {
      try {
        return await work()
      } catch (error) {
        if (!isDiskFullError(error) || isTooLarge(error)) throw error
        for (let outcome; outcome !== true;) {
          const kind = kinds.shift()
          if (kind === undefined) throw error
          outcome = await this.#step(kind, UNKNOWN_SHORTAGE, signal)
        }
      }
    }
  }

  /** Keeps the disk under its limit until `signal` aborts. Below it, this only calls statfs(2). */
  async watch(signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#components
    const isOver = (): Promise<boolean> => {
      const { usedBytes, sizeBytes } = diskUsage(this.#directory)
      return Promise.resolve(usedBytes <= sizeBytes * USED_FRACTION_MAX)
    }
    for (let waitMs = CHECK_INTERVAL_MS; await pause(clock, waitMs, signal);) {
      try {
        const failure = await this.#relieve({ isUrgent: false, isOver }, signal)
        await this.reclaim(0, { signal })
        const isTemporary = isSwarmError(failure?.cause, 'UNAVAILABLE')
        waitMs = isTemporary || (await isOver()) ? CHECK_INTERVAL_MS : RETRY_INTERVAL_MS
      } catch (error) {
        if (!signal.aborted) log.warn({ err: error }, 'cannot measure the free disk space')
      }
    }
  }

  /** If the shortage remains, resolves to the error of the first source that has failed. */
  async #relieve(shortage: Shortage, signal?: AbortSignal): Promise<SwarmError | undefined> {
    let failure: SwarmError | undefined
    for (const kind of ORDER) {
      if (await shortage.isOver()) return undefined
      const outcome = await this.#step(kind, shortage, signal)
      if (typeof outcome !== 'boolean') failure ??= outcome
    }
    return (await shortage.isOver()) ? undefined : failure
  }

  /** A source that fails does not keep the others from freeing space. */
  #step(
    kind: ReplaceableKind,
    shortage: Shortage,
    signal: AbortSignal | undefined,
  ): Promise<boolean | SwarmError> {
    const { log } = this.#components
    const step = this.#steps.run(async () => {
      try {
        const hasDeleted = (await this.#sources.get(kind)?.(shortage)) ?? false
        if (hasDeleted) log.info({ kind, isUrgent: shortage.isUrgent }, 'freed disk space')
        return hasDeleted
      } catch (cause) {
        // A node may be without a leader for months, which `status` already reports.
        const level = isSwarmError(cause, 'UNAVAILABLE') ? 'debug' : 'warn'
        log[level]({ kind, err: cause }, 'cannot free disk space')
        return new SwarmError('UNAVAILABLE', `cannot delete ${kind}: ${errorText(cause)}`, {
          cause,
        })
      }
    })
    return signal === undefined ? step : rejectOnAbort(signal, step)
  }
}
