/**
 * Creates the small files of a new tree in batches of one directory. The batches run in the thread
 * pool while the caller prepares the next files.
 */
import { createFiles, encodedBytes, type NamedFile } from '../../host/files/file-creation.ts'
import type { Directory } from '../../host/files/rooted-files.ts'
import { splitPath } from '../../volumes/scanning/manifest.ts'

const BATCH_FILES = 256
const BATCH_BYTES = 512 << 10
/** This leaves room in the thread pool for the Raft log. */
const RUNNING_BATCHES_MAX = 2

interface QueuedFile extends NamedFile {
  readonly fallback: () => Promise<void>
}

interface Batch {
  readonly parent: string
  readonly files: QueuedFile[]
  sizeBytes: number
}

/** The parent of each file must exist before it is added. Calls must not overlap. */
export class FileBatches implements AsyncDisposable {
  readonly #tree: Directory
  /** Each one results in the files that it could not create. */
  readonly #running: Promise<readonly [PromiseSettledResult<readonly QueuedFile[]>]>[] = []
  #next: Batch | undefined

  constructor(tree: Directory) {
    this.#tree = tree
  }

  /** If the file cannot be created, a later call runs `fallback`, which must report the error. */
  async create(file: QueuedFile['file'], fallback: QueuedFile['fallback']): Promise<void> {
    const { parent, name } = splitPath(file.entry.path)
    const batch = await this.#batchFor(parent)
    const queued = { name, file, fallback }
    batch.files.push(queued)
    batch.sizeBytes += encodedBytes(queued)
  }

  /** Waits until all files exist. */
  async flush(): Promise<void> {
    await this.#start()
    while (this.#running.length > 0) await this.#finishOldest()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#running)
  }

  async #batchFor(parent: string): Promise<Batch> {
    const next = this.#next
    const canAdd =
      next?.parent === parent && next.files.length < BATCH_FILES && next.sizeBytes < BATCH_BYTES
    if (canAdd) return next
    await this.#start()
    this.#next = { parent, files: [], sizeBytes: 0 }
    return this.#next
  }

  async #start(): Promise<void> {
    const batch = this.#next
    if (batch === undefined) return
    this.#next = undefined
    if (this.#running.length === RUNNING_BATCHES_MAX) await this.#finishOldest()
    // Opening the directory first lets the job start before the caller occupies the event loop.
    const directory = await this.#tree.findDirectory(batch.parent)
    this.#running.push(Promise.allSettled([this.#run(batch, directory)]))
  }

  async #run({ files }: Batch, opened: Directory): Promise<readonly QueuedFile[]> {
    await using directory = opened
    return await createFiles(directory, files, { setsOwners: true, setsXattrs: true })
  }

  async #finishOldest(): Promise<void> {
    const [outcome] = (await this.#running.shift()) ?? []
    if (outcome?.status === 'rejected') throw outcome.reason
    for (const { fallback } of outcome?.value ?? []) await fallback()
  }
}
