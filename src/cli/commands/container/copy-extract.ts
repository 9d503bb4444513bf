/**
 * Extracts an archive from a container on the user's machine. The archive is untrusted: its first
 * entry becomes the copy, and all others are written with that copy as their root, so neither a
 * name nor a link can lead outside it.
 */
import { randomUUID } from 'node:crypto'
import { lstatSync, rmSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { SwarmError } from '../../../base/errors.ts'
import type { TarEntry } from '../../../formats/tar/tar-header.ts'
import { TarReader } from '../../../formats/tar/tar-reader.ts'
import { clientCalls } from '../../../host/files/file-calls.ts'
import { Directory, fromByteString, toByteString } from '../../../host/files/rooted-files.ts'
import { TreeWriter, type WriteRules } from '../../../host/files/tree-writer.ts'
import { CommandError } from '../../parser/command.ts'
import { Spellings } from './copy-spellings.ts'
import { CONTENTS, findCopyTarget, type CopyDestination, type CopyTarget } from './copy-target.ts'

/** Starts the temporary name of a file that is being copied. */
export const STAGING_PREFIX = '.skein-cp-'

const ENTRIES_MAX = 1_000_000
const ENDING_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
const SET_ID_BITS = 0o6000
const SPECIAL_TYPES: ReadonlySet<string> = new Set(['fifo', 'characterDevice', 'blockDevice'])

interface ExtractOptions {
  /** The name of the copy if the destination is an existing directory. */
  readonly name: string
  readonly destination: CopyDestination
  /**
   * Keeps owners, setuid and setgid bits and special files, which requires root. Otherwise they are
   * dropped, because a container's setuid program would run as the user who copied it. Special
   * files can be created only on Linux.
   */
  readonly preservesAll: boolean
  readonly onSkipped: (path: string) => void
}

/** @throws CommandError, INVALID_ARGUMENT, system errors */
export async function extractCopy(
  archive: AsyncIterable<Uint8Array>,
  options: ExtractOptions,
): Promise<void> {
  await using extraction = new Extraction(options)
  const reader = new TarReader({ maxEntries: ENTRIES_MAX })
  for await (const chunk of archive) {
    for (const event of reader.push(chunk)) {
      if (event.type === 'entry') await extraction.begin(event.entry)
      else if (event.type === 'data') await extraction.writer?.write(event.bytes)
      else if (event.type === 'hole') extraction.writer?.skip(event.sizeBytes)
      else await extraction.writer?.end()
    }
  }
  reader.finish({ needsEndMarker: true })
  await extraction.finish()
}

class Extraction implements AsyncDisposable {
  readonly #options: ExtractOptions
  readonly #resources = new AsyncDisposableStack()
  /** The writer for the copy itself, followed by the one for its contents if it is a directory. */
  readonly #writers: TreeWriter[] = []
  /** The path of the first entry with a trailing slash; undefined unless it is a directory. */
  #prefix: string | undefined
  /** Undefined unless the copy is a directory. */
  #spellings: Spellings | undefined
  /** Set while a single file is written under a temporary name. */
  #staged: { readonly from: string; readonly to: string } | undefined

  constructor(options: ExtractOptions) {
    this.#options = options
  }

  /** The writer that receives the content of the current entry. */
  get writer(): TreeWriter | undefined {
    return this.#writers.at(-1)
  }

  async begin(entry: TarEntry): Promise<void> {
    const { writer } = this
    if (writer === undefined) return this.#beginCopy(entry)
    const linkPath = entry.type === 'hardlink' ? this.#relative(entry.linkPath) : entry.linkPath
    await this.#create(writer, { ...entry, path: this.#relative(entry.path), linkPath })
  }

  async finish(): Promise<void> {
    if (this.writer === undefined) throw new CommandError('this type of file cannot be copied')
    for (const writer of this.#writers.toReversed()) await writer.finish()
    if (this.#staged !== undefined) await rename(this.#staged.from, this.#staged.to)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync()
  }

  async #beginCopy(entry: TarEntry): Promise<void> {
    const isDirectory = entry.type === 'directory'
    const { name: sourceName, destination } = this.#options
    const target = findCopyTarget({ name: sourceName, isDirectory }, destination)
    if (entry.type === 'hardlink' || (target.name === CONTENTS && !isDirectory)) {
      throw unexpected(entry.path)
    }
    const name = toByteString(entry.type === 'file' ? this.#stage(target) : target.name)
    const parent = await Directory.openRoot(target.directory, clientCalls())
    const writer = this.#addWriter(parent)
    // An existing destination keeps its own mode and owner.
    if (name !== CONTENTS) await this.#create(writer, { ...entry, path: name })
    if (!isDirectory) return
    await using copy = await parent.open(name)
    if (copy === undefined) throw new CommandError(`${target.name} was replaced during the copy`)
    // Reopen it as a root, so that the writer's paths are relative to the copy.
    const root = await copy.reopenAsRoot()
    this.#addWriter(root)
    this.#spellings = new Spellings(root)
    this.#prefix = entry.path.replace(/\/*$/, '/')
  }

  /** Returns the name to write a file under, so that a failed copy leaves the old file intact. */
  #stage({ directory, name }: CopyTarget): string {
    const to = `${directory}/${name}`
    // A directory of that name is reported when the entry is created.
    if (lstatSync(to, { throwIfNoEntry: false })?.isDirectory() === true) return name
    const temporary = `${STAGING_PREFIX}${randomUUID()}`
    const from = `${directory}/${temporary}`
    this.#resources.use(removeAtEnd(from))
    this.#staged = { from, to }
    return temporary
  }

  #addWriter(root: Directory): TreeWriter {
    this.#resources.use(root)
    const rules = { setsOwners: this.#options.preservesAll, isSparse: false, makeNode }
    const writer = this.#resources.use(new TreeWriter(root, rules))
    this.#writers.push(writer)
    return writer
  }

  /** Returns an entry's path relative to the copy. */
  #relative(path: string): string {
    const prefix = this.#prefix
    if (prefix === undefined || !path.startsWith(prefix) || path.split('/').includes('..')) {
      throw unexpected(path)
    }
    return path.slice(prefix.length)
  }

  async #create(writer: TreeWriter, entry: TarEntry): Promise<void> {
    const { preservesAll, onSkipped } = this.#options
    const path = fromByteString(entry.path)
    const makesNodes = preservesAll && process.platform === 'linux'
    if (!makesNodes && SPECIAL_TYPES.has(entry.type)) return onSkipped(path)
    const location = await writer.locate(entry.path)
    await this.#spellings?.check(location)
    const isDirectory = entry.type === 'directory'
    if (location.stats !== undefined && location.stats.isDirectory() !== isDirectory) {
      const [old, other] = isDirectory ? ['file', 'directory'] : ['directory', 'file']
      throw new CommandError(`cannot overwrite the ${old} "${path}" with a ${other}`)
    }
    const mode = preservesAll || isDirectory ? entry.mode : entry.mode & ~SET_ID_BITS
    await writer.create({ ...entry, mode }, location)
  }
}

/** Removes a file when the result is disposed of, or when a signal ends the process first. */
function removeAtEnd(path: string): Disposable {
  const remove = (): void => {
    for (const signal of ENDING_SIGNALS) process.off(signal, onSignal)
    rmSync(path, { force: true })
  }
  const onSignal = (signal: NodeJS.Signals): void => {
    remove()
    process.kill(process.pid, signal)
  }
  for (const signal of ENDING_SIGNALS) process.on(signal, onSignal)
  return { [Symbol.dispose]: remove }
}

function unexpected(path: string): SwarmError {
  const message = `tar: "${fromByteString(path)}" is outside the requested path`
  return new SwarmError('INVALID_ARGUMENT', message)
}

async function makeNode(...args: Parameters<WriteRules['makeNode']>): Promise<void> {
  ;(await import('../../../host/system-calls.ts')).makeNode(...args)
}
