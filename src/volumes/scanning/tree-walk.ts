/**
 * Walks a volume that containers may be changing, through descriptors and in a fixed order, parents
 * first. Small files are read ahead while the caller works on the earlier ones.
 */
import { SwarmError } from '../../base/errors.ts'
import { Semaphore } from '../../base/semaphore.ts'
import { inspectFile, inspectFiles, listFiles } from '../../host/files/file-inspection.ts'
import type { FileInfo } from '../../host/files/file-inspection.ts'
import { Directory } from '../../host/files/rooted-files.ts'
import { DEPTH_MAX, ENTRIES_MAX, ROOT_PATH } from './manifest.ts'

/** Batches that may wait for the visitor. Each subdirectory ends one. */
const PENDING_BATCHES_MAX = 4
/** Batches that are read concurrently. This leaves room in the thread pool for the Raft log. */
const READS_MAX = 2

/** Consecutive entries of a directory, which stays open until they have been visited. */
export interface FileBatch {
  readonly directory: Directory
  /** Precedes each name in its path. */
  readonly prefix: string
  readonly files: readonly FileInfo[]
}

export interface WalkOptions {
  readonly signal?: AbortSignal | undefined
  readonly readsXattrs?: boolean
  /** Picks the files whose attributes and content, if it is small, the visitor needs. */
  readonly select?: ((files: readonly FileInfo[]) => Promise<readonly FileInfo[]>) | undefined
  /** Calls do not overlap. */
  readonly visit: (batch: FileBatch) => void | Promise<void>
}

/** Files that vanish are left out. @throws RESOURCE_EXHAUSTED */
export async function walkTree(root: string, options: WalkOptions): Promise<void> {
  await using directory = await Directory.openRoot(root)
  const file = await inspectFile(directory, ROOT_PATH, options)
  if (file !== undefined) await new TreeWalk(options).run({ directory, prefix: '', files: [file] })
}

class TreeWalk {
  readonly #options: WalkOptions
  /** The batches that have been listed and not visited, in order. They never reject. */
  readonly #pending: Promise<void>[] = []
  readonly #reads = new Semaphore(READS_MAX)
  /** Ends with the last step, and never rejects. */
  #tail = Promise.resolve()
  #failure: { readonly error: unknown } | undefined
  #count = 0

  constructor(options: WalkOptions) {
    this.#options = options
  }

  async run(root: FileBatch): Promise<void> {
    try {
      await this.#add(root, 0)
    } finally {
      await this.#tail
    }
    if (this.#failure !== undefined) throw this.#failure.error
  }

  /** Splits a batch after each subdirectory, whose own files come next. */
  async #add(batch: FileBatch, depth: number): Promise<void> {
    const { directory, prefix, files } = batch
    this.#count += files.length
    if (this.#count > ENTRIES_MAX) throw tooLarge(`more than ${ENTRIES_MAX} files`)
    if (depth > DEPTH_MAX) throw tooLarge(`more than ${DEPTH_MAX} levels of directories`)
    let start = 0
    for (const [index, { type, name }] of files.entries()) {
      if (type !== 'directory' && index + 1 < files.length) continue
      await this.#enqueue({ directory, prefix, files: files.slice(start, index + 1) })
      start = index + 1
      const child = type === 'directory' ? await directory.open(name) : undefined
      if (child !== undefined) await this.#descend(child, `${prefix}${name}/`, depth + 1)
    }
  }

  async #descend(directory: Directory, prefix: string, depth: number): Promise<void> {
    try {
      for await (const files of listFiles(directory, this.#options))
        await this.#add({ directory, prefix, files }, depth)
    } finally {
      this.#append(() => directory[Symbol.asyncDispose]())
    }
  }

  async #enqueue(batch: FileBatch): Promise<void> {
    const { signal, select, visit } = this.#options
    const selected = (await select?.(batch.files)) ?? []
    if (this.#pending.length === PENDING_BATCHES_MAX) await this.#pending.shift()
    if (this.#failure !== undefined) throw this.#failure.error
    signal?.throwIfAborted()
    const reading = Promise.allSettled([this.#read(batch, selected)])
    this.#append(async () => {
      const [read] = await reading
      if (read.status === 'rejected') throw read.reason
      if (this.#failure === undefined) await visit(read.value)
    })
    this.#pending.push(this.#tail)
  }

  async #read(batch: FileBatch, selected: readonly FileInfo[]): Promise<FileBatch> {
    if (selected.length === 0) return batch
    using held = new DisposableStack()
    held.use(await this.#reads.take())
    return await readFiles(batch, selected)
  }

  /** Steps run even after a failure, so that each directory is closed after its last use. */
  #append(step: () => Promise<void>): void {
    this.#tail = this.#tail.then(step).catch((error: unknown) => void (this.#failure ??= { error }))
  }
}

/** A file that has been replaced since it was listed keeps its first description. */
async function readFiles(batch: FileBatch, selected: readonly FileInfo[]): Promise<FileBatch> {
  const names = selected.map(({ name }) => name)
  const read = new Map<string, FileInfo>()
  const options = { readsXattrs: true, readsContent: true }
  for await (const files of inspectFiles(batch.directory, names, options))
    for (const file of files) read.set(file.name, file)
  const files = batch.files.map((listed) => {
    const file = read.get(listed.name)
    return file?.ino === listed.ino && file.type === listed.type ? file : listed
  })
  return { ...batch, files }
}

function tooLarge(what: string): SwarmError {
  return new SwarmError('RESOURCE_EXHAUSTED', `a volume with ${what} cannot be copied`)
}
