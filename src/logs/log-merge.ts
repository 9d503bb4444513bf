/**
 * Merges several logs. Sources can be added while the merge is being read, and each one blocks
 * until the reader has taken its record.
 *
 * Ordering by time requires the next record of every source, but a followed log may never have one.
 * So the merge waits only for the sources that have a *backlog*: records that already exist. Once
 * no source has one, records pass in order of arrival, and a node's wrong clock delays nothing.
 */

interface Source {
  /** Of two records with the same time, the one from the earlier source comes first. */
  readonly number: number
}

/** A source's next record. */
interface Head<T> {
  readonly record: T
  readonly time: string
  readonly source: Source
  readonly resume: () => void
}

/** Opens a source. It calls `onCaughtUp` if it continues after its backlog has been read. */
type OpenBacklog<T> = (onCaughtUp: () => void) => AsyncIterable<T>

/** A bounded merge of asynchronous sources, for one reader. */
export class LogMerge<T> {
  readonly #timeOf: (record: T) => string
  /** In order of arrival. */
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
  add(records: AsyncIterable<T>): void {
    this.#start({ number: (this.#sourceCount += 1) }, records)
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
   * @yields the backlogs by time, and then records in order of arrival
   * @throws the error of a failed source
   */
  async *read(): AsyncGenerator<T> {
    try {
      for (;;) {
        if (this.#failure !== undefined) {
          for (const { record } of this.#heads.slice()) yield record
          throw this.#failure.error
        }
        const head = this.#maybeTake()
        if (head !== undefined) yield head.record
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

  #maybeTake(): Head<T> | undefined {
    if (this.#awaited.size > 0 || this.#heads.length === 0) return undefined
    const index = this.#backlogs.size === 0 ? 0 : this.#heads.indexOf(this.#heads.reduce(older))
    const [head] = this.#heads.splice(index, 1)
    if (head !== undefined && this.#backlogs.has(head.source)) this.#awaited.add(head.source)
    head?.resume()
    return head
  }

  #start(source: Source, records: AsyncIterable<T>): void {
    const pump = this.#pump(source, records).finally(() => {
      this.#pumps.delete(pump)
      this.#endBacklog(source)
    })
    this.#pumps.add(pump)
  }

  async #pump(source: Source, records: AsyncIterable<T>): Promise<void> {
    try {
      for await (const record of records) {
        if (this.#stopped) return
        await new Promise<void>((resume) => {
          this.#heads.push({ record, time: this.#timeOf(record), source, resume })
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

function older<T>(a: Head<T>, b: Head<T>): Head<T> {
  if (a.time === b.time) return a.source.number < b.source.number ? a : b
  return a.time < b.time ? a : b
}
