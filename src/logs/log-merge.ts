/**
 * Merges several logs. Sources can be added while the merge is being read, and each one blocks
 * until the reader has taken its batch of records.
 *
 * Ordering by time requires the next record of every source, but a followed log may never have one.
 * So the merge waits only for the sources that have a *backlog*: records that already exist. Once
 * no source has one, records pass in order of arrival, and a node's wrong clock delays nothing.
 */

/** The reader gets at most this many records per batch, which bounds the work of one step. */
const BATCH_RECORDS_MAX = 1024

interface Source {
  /** Of two records with the same time, the one from the earlier source comes first. */
  readonly number: number
}

/** A source's next records. */
interface Head<T> {
  readonly records: readonly T[]
  /** The first record that the reader has not taken, and its time. */
  index: number
  time: string
  readonly source: Source
  readonly resume: () => void
}

/** Opens a source. It calls `onCaughtUp` if it continues after its backlog has been read. */
type OpenBacklog<T> = (onCaughtUp: () => void) => AsyncIterable<readonly T[]>

/** A bounded merge of asynchronous sources, for one reader. */
export class LogMerge<T> {
  readonly #timeOf: (record: T) => string
  /** In order of time while there are backlogs, and otherwise in order of arrival. */
  readonly #heads: Head<T>[] = []
  readonly #pumps = new Set<Promise<void>>()
  /** The sources that have a backlog. */
  readonly #backlogs = new Set<Source>()
  /** The sources with a backlog whose next record has not arrived. */
  readonly #awaited = new Set<Source>()
  #sourceCount = 0
  #isOrdering = true
  #wakeReader: (() => void) | undefined
  /** No more sources will be added. */
  #sealed = false
  /** The reader has stopped. */
  #stopped = false
  #failure: { readonly error: unknown } | undefined

  /** `timeOf` returns a string that sorts chronologically. */
  constructor(timeOf: (record: T) => string = () => '') {
    this.#timeOf = timeOf
  }

  /** Adds a source without a backlog. If it fails, the reader gets its error. */
  add(batches: AsyncIterable<readonly T[]>): void {
    this.#start({ number: (this.#sourceCount += 1) }, batches)
  }

  /** Adds a source that the merge waits for. */
  addBacklog(open: OpenBacklog<T>): void {
    const source = { number: (this.#sourceCount += 1) }
    if (this.#isOrdering) {
      this.#backlogs.add(source)
      this.#awaited.add(source)
    }
    this.#start(
      source,
      open(() => this.#endBacklog(source)),
    )
  }

  /** Stops waiting for any source. */
  stopOrdering(): void {
    this.#isOrdering = false
    for (const source of this.#backlogs) this.#endBacklog(source)
  }

  /** Number of sources that have not ended. */
  get active(): number {
    return this.#pumps.size
  }

  /** Ends the merge once the current sources have ended. */
  seal(): void {
    this.#sealed = true
    this.#notifyReader()
  }

  /** Makes the reader fail with `error`. */
  fail(error: unknown): void {
    this.#failure ??= { error }
    this.#notifyReader()
  }

  /**
   * Reads the merged log.
   * @yields batches: the backlogs by time, and then records in order of arrival
   * @throws the error of a failed source
   */
  async *read(): AsyncGenerator<readonly T[]> {
    try {
      for (;;) {
        if (this.#failure !== undefined) {
          for (const { records, index } of this.#heads.slice()) yield records.slice(index)
          throw this.#failure.error
        }
        const records = this.#take()
        if (records.length > 0) yield records
        else if (this.#sealed && this.#pumps.size === 0) return
        else await new Promise<void>((resolve) => (this.#wakeReader = resolve))
      }
    } finally {
      this.#stopped = true
      for (const { resume } of this.#heads.splice(0)) resume()
    }
  }

  /** Resolves when all sources have stopped. The caller must cancel them first. */
  async waitForSources(): Promise<void> {
    await Promise.all(this.#pumps)
  }

  /** Takes records until a source's next batch is needed. */
  #take(): T[] {
    const taken: T[] = []
    const heads = this.#heads
    if (this.#awaited.size > 0) return taken
    const isOrdered = this.#backlogs.size > 0 && heads.length > 1
    if (isOrdered) heads.sort((a, b) => (isOlder(a, b) ? -1 : 1))
    for (
      let [head] = heads;
      head !== undefined && taken.length < BATCH_RECORDS_MAX;
      head = heads[0]
    ) {
      const record = head.records[head.index]
      if (record !== undefined) taken.push(record)
      head.index += 1
      const next = head.records[head.index]
      if (next === undefined) {
        heads.shift()
        if (this.#backlogs.has(head.source)) this.#awaited.add(head.source)
        head.resume()
        break
      }
      if (isOrdered) {
        head.time = this.#timeOf(next)
        moveIntoOrder(heads, head)
      }
    }
    // A source that arrives later is compared with this time.
    const [first] = heads
    const next = first?.records[first.index]
    if (first !== undefined && next !== undefined) first.time = this.#timeOf(next)
    return taken
  }

  #start(source: Source, batches: AsyncIterable<readonly T[]>): void {
    const pump = this.#pump(source, batches).finally(() => {
      this.#pumps.delete(pump)
      this.#endBacklog(source)
    })
    this.#pumps.add(pump)
  }

  async #pump(source: Source, batches: AsyncIterable<readonly T[]>): Promise<void> {
    try {
      for await (const records of batches) {
        if (this.#stopped) return
        const [first] = records
        if (first === undefined) continue
        await new Promise<void>((resume) => {
          this.#heads.push({ records, index: 0, time: this.#timeOf(first), source, resume })
          this.#awaited.delete(source)
          this.#notifyReader()
        })
      }
    } catch (error) {
      this.fail(error)
    }
  }

  #endBacklog(source: Source): void {
    this.#backlogs.delete(source)
    this.#awaited.delete(source)
    this.#notifyReader()
  }

  #notifyReader(): void {
    this.#wakeReader?.()
    this.#wakeReader = undefined
  }
}

function isOlder<T>(a: Head<T>, b: Head<T>): boolean {
  return a.time === b.time ? a.source.number < b.source.number : a.time < b.time
}

/** Moves the first of `heads` to its position among the others, which are sorted. */
function moveIntoOrder<T>(heads: Head<T>[], first: Head<T>): void {
  let low = 1
  for (let high = heads.length; low < high;) {
    const middle = (low + high) >> 1
    if (isOlder(heads[middle] ?? first, first)) low = middle + 1
    else high = middle
  }
  for (let index = 1; index < low; index += 1) heads[index - 1] = heads[index] ?? first
  heads[low - 1] = first
}
