/**
 * Extracts an archive from a container on the user's machine. The archive is untrusted: its first
 * entry becomes the copy, and all others are written with that copy as their root, so neither a
 * name nor a link can lead outside it.
 */
import { randomUUID } from 'node:crypto'
import { lstatSync, rmSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { invalidArgument, type SwarmError } from '../../../base/errors.ts'
import type { TarEntry } from '../../../formats/tar/tar-header.ts'
import { TarReader } from '../../../formats/tar/tar-reader.ts'
import { clientCalls } from '../../../host/files/file-calls.ts'
import { Directory, fromByteString, toByteString } from '../../../host/files/rooted-files.ts'
import { extractArchive, type EntryPlan } from '../../../host/files/tree-extraction.ts'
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
  await extractArchive(archive, reader, (entry) => extraction.plan(entry))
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

  plan(header: TarEntry): EntryPlan {
    const writer = this.#writers.at(-1)
    if (writer === undefined) return { begin: () => this.#beginCopy(header) }
    const linkPath = header.type === 'hardlink' ? this.#relative(header.linkPath) : header.linkPath
    const path = this.#relative(header.path)
    const entry = { ...header, path, linkPath, mode: this.#modeOf(header) }
    const isBatched = entry.type === 'file' && this.#spellings?.maybeAdd(path) === true
    return {
      begin: () => this.#create(writer, entry),
      batch: isBatched ? { writer, entry } : undefined,
    }
  }

  async finish(): Promise<void> {
    if (this.#writers.length === 0) throw new CommandError('this type of file cannot be copied')
    for (const writer of this.#writers.toReversed()) await writer.finish()
    if (this.#staged !== undefined) await rename(this.#staged.from, this.#staged.to)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync()
  }

  async #beginCopy(entry: TarEntry): Promise<TreeWriter> {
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
    if (name !== CONTENTS)
      await this.#create(writer, { ...entry, path: name, mode: this.#modeOf(entry) })
    if (!isDirectory) return writer
    await using copy = await parent.open(name)
    if (copy === undefined) throw new CommandError(`${target.name} was replaced during the copy`)
    // Reopen it as a root, so that the writer's paths are relative to the copy.
    const root = await copy.reopenAsRoot()
    this.#spellings = new Spellings(root)
    this.#prefix = entry.path.replace(/\/*$/, '/')
    return this.#addWriter(root)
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

  async #create(writer: TreeWriter, entry: TarEntry): Promise<TreeWriter> {
    const { preservesAll, onSkipped } = this.#options
    const path = fromByteString(entry.path)
    const makesNodes = preservesAll && process.platform === 'linux'
    if (!makesNodes && SPECIAL_TYPES.has(entry.type)) {
      onSkipped(path)
      return writer
    }
    const location = await writer.locate(entry.path)
    await this.#spellings?.check(location)
    const isDirectory = entry.type === 'directory'
    if (location.stats !== undefined && location.stats.isDirectory() !== isDirectory) {
      const [old, other] = isDirectory ? ['file', 'directory'] : ['directory', 'file']
      throw new CommandError(`cannot overwrite the ${old} "${path}" with a ${other}`)
    }
    await writer.create(entry, location)
    return writer
  }

  #modeOf({ type, mode }: TarEntry): number {
    return this.#options.preservesAll || type === 'directory' ? mode : mode & ~SET_ID_BITS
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
  return invalidArgument(`tar: "${fromByteString(path)}" is outside the requested path`)
}

async function makeNode(...args: Parameters<WriteRules['makeNode']>): Promise<void> {
  ;(await import('../../../host/system-calls.ts')).makeNode(...args)
}
