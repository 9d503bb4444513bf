/**
 * Walks a volume that containers may be changing, through descriptors and in a fixed order, parents
 * first. Directories and small files are read ahead while the caller works on the earlier ones.
 */
import { SwarmError } from '../../base/errors.ts'
import { Semaphore } from '../../base/semaphore.ts'
import { inspectFile, inspectFiles, listFiles } from '../../host/files/file-inspection.ts'
import type { FileInfo } from '../../host/files/file-inspection.ts'
import { Directory } from '../../host/files/rooted-files.ts'
import { DEPTH_MAX, ENTRIES_MAX, ROOT_PATH } from './manifest.ts'
import { countLeading, type PathRanges } from './walk-order.ts'

/** Batches that may wait for the visitor. Each subdirectory ends one. */
const PENDING_BATCHES_MAX = 4
/** Batches that are read concurrently. This leaves room in the thread pool for the Raft log. */
const READS_MAX = 2
/** Directories that are opened and listed before their turn, at each level. */
const DIRECTORIES_AHEAD = 2

/** Consecutive entries of a directory, which stays open until they have been visited. */
export interface FileBatch {
  readonly directory: Directory
  /** Precedes each name in its path. */
  readonly prefix: string
  readonly files: readonly FileInfo[]
  /** The index of the range that has all of the files, or 0 if the walk has no ranges. */
  readonly range: number
}

type ListedFiles = Omit<FileBatch, 'range'>

interface OpenDirectory extends Omit<ListedFiles, 'files'> {
  readonly batches: AsyncGenerator<readonly FileInfo[]>
  readonly first: IteratorResult<readonly FileInfo[], unknown>
}

export interface WalkOptions {
  readonly signal?: AbortSignal | undefined
  readonly readsXattrs?: boolean
  /** Restricts the walk to the wanted ranges. */
  readonly ranges?: PathRanges | undefined
  /** Picks the files whose attributes and content, if it is small, the visitor needs. */
  readonly select?: ((batch: FileBatch) => Promise<readonly FileInfo[]>) | undefined
  /** Calls do not overlap. */
  readonly visit: (batch: FileBatch) => void | Promise<void>
}

/** Files that vanish are left out. @throws RESOURCE_EXHAUSTED */
export async function walkTree(root: string, options: WalkOptions): Promise<void> {
  if (options.ranges?.coverage(ROOT_PATH) === 'none') return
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

  async run(root: ListedFiles): Promise<void> {
    try {
      await this.#add(root, 0)
    } finally {
      await this.#tail
    }
    if (this.#failure !== undefined) throw this.#failure.error
  }

  /** Splits a batch after each subdirectory, whose own files come next. */
  async #add(listed: ListedFiles, depth: number): Promise<void> {
    const { files } = listed
    assertFileCount((this.#count += files.length))
    if (depth > DEPTH_MAX) throw tooLarge(`more than ${DEPTH_MAX} levels of directories`)
    const unopened = files.filter(({ type }) => type === 'directory')
    const opened: Promise<OpenDirectory | undefined>[] = []
    try {
      let start = 0
      for (const [index, { type }] of files.entries()) {
        if (type !== 'directory' && index + 1 < files.length) continue
        await this.#addToRanges({ ...listed, files: files.slice(start, index + 1) })
        start = index + 1
        if (type !== 'directory') continue
        for (const { name } of unopened.splice(0, DIRECTORIES_AHEAD + 1 - opened.length))
          opened.push(this.#open(listed, name).catch((error: unknown) => this.#fail(error)))
        const child = await opened.shift()
        if (child !== undefined) await this.#descend(child, depth + 1)
      }
    } finally {
      for (const unused of await Promise.all(opened)) await unused?.directory[Symbol.asyncDispose]()
    }
  }

  async #open(parent: ListedFiles, name: string): Promise<OpenDirectory | undefined> {
    const { ranges } = this.#options
    const path = parent.prefix + name
    const coverage = ranges?.coverage(path)
    if (coverage === 'none') return undefined
    await using held = new AsyncDisposableStack()
    using slot = await this.#reads.take()
    const directory = slot.granted ? held.use(await parent.directory.open(name)) : undefined
    if (directory === undefined) return undefined
    const prefix = `${path}/`
    const filter = coverage === 'some' ? ranges?.filter.bind(ranges, prefix) : undefined
    const batches = listFiles(directory, { ...this.#options, filter })
    const first = await batches.next()
    held.move()
    return { directory, prefix, batches, first }
  }

  async #descend(open: OpenDirectory, depth: number): Promise<void> {
    const { directory, prefix, batches } = open
    try {
      for (let batch = open.first; batch.done !== true; batch = await batches.next())
        await this.#add({ directory, prefix, files: batch.value }, depth)
    } finally {
      this.#append(() => directory[Symbol.asyncDispose]())
    }
  }

  /** Splits a batch where a range ends, and leaves out the ranges that are not wanted. */
  async #addToRanges(listed: ListedFiles): Promise<void> {
    const { ranges } = this.#options
    if (ranges === undefined) return await this.#enqueue({ ...listed, range: 0 })
    for (let { files } = listed; files.length > 0;) {
      const rest = files
      const rangeAt = (index: number): number => ranges.indexOf(listed.prefix + rest[index]?.name)
      const range = rangeAt(0)
      const isWhole = rangeAt(rest.length - 1) === range
      const count = isWhole ? rest.length : countLeading(rest.length, (n) => rangeAt(n) === range)
      if (ranges.isWanted(range))
        await this.#enqueue({ ...listed, files: rest.slice(0, count), range })
      files = rest.slice(count)
    }
  }

  async #enqueue(batch: FileBatch): Promise<void> {
    const { signal, select, visit } = this.#options
    const selected = (await select?.(batch)) ?? []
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

  #fail(error: unknown): undefined {
    this.#failure ??= { error }
  }

  /** Steps run even after a failure, so that each directory is closed after its last use. */
  #append(step: () => Promise<void>): void {
    this.#tail = this.#tail.then(step).catch((error: unknown) => this.#fail(error))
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

/** @throws RESOURCE_EXHAUSTED */
export function assertFileCount(count: number): void {
  if (count > ENTRIES_MAX) throw tooLarge(`more than ${ENTRIES_MAX} files`)
}

function tooLarge(what: string): SwarmError {
  return new SwarmError('RESOURCE_EXHAUSTED', `a volume with ${what} cannot be copied`)
}
