/**
 * Stages a new copy next to the existing volume, without changing the existing one.
 *
 * - A volume that is updated in place gets patches for the files that changed little, and a tree of
 *   only the other new files (`tree-changes.ts`).
 * - Otherwise the tree is complete. It shares reflinks with a kept volume where that is possible,
 *   and the patches apply to those.
 */
import { link, mkdir, open, type FileHandle } from 'node:fs/promises'
import { defined } from '../../base/assert.ts'
import { SwarmError, errorText, hasErrno } from '../../base/errors.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { SMALL_FILE_BYTES } from '../../host/files/file-inspection.ts'
import {
  Directory,
  fromByteString,
  openFile,
  toByteString,
  type FileLocation,
  type OpenLocation,
} from '../../host/files/rooted-files.ts'
import { TreeWriter, findEntry, type TreeEntry } from '../../host/files/tree-writer.ts'
import { makeNode, setModifiedTime, setXattr } from '../../host/system-calls.ts'
import type { ChunkPlan, ComparedFile } from './chunk-plan.ts'
import { EntryListBuilder } from '../../volumes/scanning/entry-list.ts'
import {
  FEW_PATCHES,
  encodeDifferences,
  type FilePatch,
} from '../../volumes/scanning/file-patches.ts'
import { isSameEntry, type Entry } from '../../volumes/scanning/entry.ts'
import type { StagedCopy } from '../../volumes/scanning/install-journal.ts'
import { splitPath } from '../../volumes/scanning/manifest.ts'
import { ENTRY_BYTES, canPatch, entriesToBuild, hasSameStamp, type Sharing } from './file-reuse.ts'
import { isChangeable } from './in-place-check.ts'
import type { NumberedEntry } from './manifest-diff.ts'
import type { StepContext } from './messages.ts'
import { SEGMENT_BYTES } from '../../volumes/scanning/segments.ts'
import { maybeClone } from '../../volumes/shared-extents.ts'
import { FileBatches } from './file-batches.ts'
import { VolumeReader } from './volume-reader.ts'

const ENTRIES_PER_SLICE = 200
/** Stands for a directory that is already in the tree. */
const STAGED = -1

interface BuildOptions extends StepContext {
  readonly plan: ChunkPlan
  readonly paths: Readonly<Record<'volume' | 'tree' | 'changes' | 'patches', string>>
  readonly sharing: Sharing
  /** Called before bytes are written. @throws STORAGE_FULL */
  readonly claimSpace: (bytes: number) => Promise<void>
}

/** The caller must sync the result. Returns undefined if the volume cannot be updated in place. */
export async function buildTree(options: BuildOptions): Promise<StagedCopy | undefined> {
  const { paths, sharing } = options
  const tree = sharing === 'in place' ? paths.changes : paths.tree
  await mkdir(tree, { mode: 0o700 })
  await using root = await Directory.openRoot(tree)
  await using writer = new TreeWriter(root, {
    setsOwners: true,
    isSparse: true,
    makeNode,
    setXattr,
  })
  await using reader = new VolumeReader(paths.volume)
  await using patchFile = await open(paths.patches, 'w', 0o600)
  await using batches = new FileBatches(root)
  return await new TreeBuilder({ root, writer, batches, reader, patchFile }, options).build()
}

/** A patch would also change a file under its other names, perhaps those of a backup. */
export async function hasOtherNames(volume: string, path: string): Promise<boolean> {
  await using location = await locateIn(volume, path)
  return location.stats?.nlink !== 1
}

interface OpenFiles {
  readonly root: Directory
  readonly writer: TreeWriter
  readonly batches: FileBatches
  readonly reader: VolumeReader
  readonly patchFile: FileHandle
}

class TreeBuilder {
  readonly #patches: FilePatch[] = []
  /** The directories of the tree. */
  readonly #directories = new EntryListBuilder()
  /** The number of each directory that stays in place, by path, or `STAGED`. */
  readonly #staying = new PackedMap<number>()
  /** The directories that stay in place and are also in the tree. */
  readonly #touched: Entry[] = []
  /** Tells for each changed path that the volume has whether it gets a new file. */
  readonly #isReplaced = new PackedMap<boolean>()
  /** The files to which hard links of the new copy refer. */
  readonly #linked = new PackedMap<true>()
  readonly #slices = new StepSlices(ENTRIES_PER_SLICE)
  readonly #files: OpenFiles
  readonly #options: BuildOptions
  readonly #buffer = Buffer.allocUnsafeSlow(SEGMENT_BYTES)
  #isObstructed = false
  readonly #oldBuffer = Buffer.allocUnsafeSlow(SEGMENT_BYTES)

  constructor(files: OpenFiles, options: BuildOptions) {
    this.#files = files
    this.#options = options
  }

  async build(): Promise<StagedCopy | undefined> {
    const { plan, sharing } = this.#options
    const { writer, batches } = this.#files
    if (sharing === 'in place') await this.#findLinks()
    for (const numbered of entriesToBuild(plan, sharing)) {
      await explainingFailure(numbered[1], this.#add(numbered))
      if (this.#isObstructed) return undefined
    }
    const removed = sharing === 'in place' ? await this.#findRemoved() : []
    await batches.flush()
    if (this.#isObstructed) return undefined
    // Attributes of directories come last, because new files would inherit a default ACL.
    const directories = this.#directories.finish()
    for (const entry of directories) await explainingFailure(entry, this.#setXattrs(entry))
    await writer.finish()
    for (const entry of directories) setTime(await writer.locate(entry.path), entry)
    const changes = this.#touched.length > 0 ? { removed, directories: this.#touched } : undefined
    return { patches: this.#patches, changes }
  }

  async #findLinks(): Promise<void> {
    for (const [, { type, linkPath }] of this.#options.plan.diff.changed()) {
      if (type === 'hardlink') this.#linked.set(linkPath, true)
      await this.#slices.maybeYield()
    }
  }

  async #add(numbered: NumberedEntry): Promise<void> {
    const { plan, signal, progress, sharing } = this.#options
    signal.throwIfAborted()
    const file = plan.compare(numbered)
    const doneBytes = progress.doneBytes + file.entry.sizeBytes
    const mayStay = sharing === 'in place' && file.old !== undefined
    const stays = mayStay && (await this.#maybeKeep(file, numbered[0]))
    if (mayStay) this.#isReplaced.set(file.entry.path, !stays)
    if (mayStay && !stays) await this.#checkChangeable(file.entry.path)
    if (!stays) await this.#stage(file)
    progress.doneBytes = Math.min(doneBytes, progress.totalBytes)
    await this.#slices.maybeYield()
  }

  /** Returns false if the existing volume's entry has to be replaced. */
  async #maybeKeep(file: ComparedFile, number: number): Promise<boolean> {
    const [{ path, type, linkPath }, old] = [file.entry, defined(file.old, 'an old entry')]
    const isSame = isSameEntry(file.entry, old)
    if (type === 'directory' && old.type === 'directory') {
      this.#staying.set(path, number)
      if (!isSame) await this.#touch(path)
      return true
    }
    if (isSame) return type !== 'hardlink' || this.#isReplaced.get(linkPath) !== true
    // A few small files are cheaper to patch, and many are faster to create.
    if (!canPatch(file, this.#patches.length < FEW_PATCHES ? SMALL_FILE_BYTES : 0)) return false
    if (this.#linked.has(path) || (await hasOtherNames(this.#options.paths.volume, path)))
      return false
    await this.#checkChangeable(path)
    await this.#patch(file)
    return true
  }

  /** Puts a directory that stays into the tree, which also proves that its metadata can be set. */
  async #touch(path: string): Promise<void> {
    const number = this.#staying.get(path) ?? STAGED
    if (number === STAGED) return
    this.#staying.set(path, STAGED)
    const entry = defined(this.#options.plan.diff.entries.at(number), 'a directory')
    await this.#checkChangeable(path)
    await this.#stage({ entry, old: undefined, changed: [] })
    this.#touched.push(entry)
  }

  async #findRemoved(): Promise<readonly string[]> {
    const removed: string[] = []
    for (const [, entry] of this.#options.plan.diff.outdated()) {
      const { parent } = splitPath(entry.path)
      await this.#slices.maybeYield()
      if (this.#isReplaced.has(entry.path) || !this.#staying.has(parent)) continue
      await explainingFailure(entry, this.#checkChangeable(entry.path))
      await explainingFailure(entry, this.#touch(parent))
      removed.push(entry.path)
    }
    return removed
  }

  async #checkChangeable(path: string): Promise<void> {
    const { volume, changes } = this.#options.paths
    await using location = await locateIn(volume, path)
    this.#isObstructed ||= !(await isChangeable(location, changes))
  }

  async #stage(file: ComparedFile): Promise<void> {
    const { entry } = file
    const { sharing, claimSpace } = this.#options
    await this.#touch(splitPath(entry.path).parent)
    await claimSpace(ENTRY_BYTES)
    if (entry.type === 'directory') this.#directories.add(entry)
    if (entry.type === 'hardlink') await this.#link(file)
    else if (sharing === 'reflinks' && canPatch(file) && (await this.#maybeClone(entry)))
      await this.#patch(file)
    else await (isSmallFile(entry) ? this.#queueFile(file) : this.#create(file))
  }

  async #link(file: ComparedFile): Promise<void> {
    const { root, writer, batches } = this.#files
    const { path, linkPath } = file.entry
    // The file may still be queued.
    await batches.flush()
    await using staged = await findEntry(root, linkPath)
    if (staged?.stats !== undefined) return await this.#create(file)
    await this.#checkChangeable(linkPath)
    await this.#checkChangeable(splitPath(linkPath).parent)
    if (this.#isObstructed) return
    await using source = await locateIn(this.#options.paths.volume, linkPath)
    const { directory, name } = await writer.locate(path)
    await link(source.directory.at(source.name), directory.at(name))
  }

  async #setXattrs(entry: Entry): Promise<void> {
    for (const [key, value] of xattrsOf(entry)) {
      const { directory, name } = await this.#files.writer.locate(entry.path)
      setXattr(directory.at(name), key, value)
    }
  }

  async #queueFile(compared: ComparedFile): Promise<void> {
    const { entry } = compared
    const { plan, claimSpace } = this.#options
    const { batches, reader } = this.#files
    const content = Buffer.allocUnsafe(entry.sizeBytes)
    const [segment] = entry.segments
    if (segment !== undefined) await plan.read(compared, segment, { reader, buffer: content })
    await claimSpace(content.length)
    const file = { entry: toTreeEntry(entry), content, modifiedNs: BigInt(entry.modifiedNs) }
    await batches.create(file, () => explainingFailure(entry, this.#create(compared, content)))
  }

  async #create(file: ComparedFile, content?: Buffer): Promise<void> {
    const { entry } = file
    const { writer } = this.#files
    const location = await writer.locate(entry.path)
    await writer.create(toTreeEntry(entry), location)
    await (content === undefined ? this.#writeContent(file) : writer.write(content))
    await writer.end()
    if (entry.type !== 'directory' && entry.type !== 'hardlink') setTime(location, entry)
  }

  /** Gives the tree the old file's content. Returns false if the two cannot share it. */
  async #maybeClone(entry: Entry): Promise<boolean> {
    const { writer } = this.#files
    await using source = await locateIn(this.#options.paths.volume, entry.path)
    const location = await writer.locate(entry.path)
    const target = location.directory.at(location.name)
    await using file = await openFile(source)
    await writer.create(toTreeEntry(entry), location)
    const isCloned = file !== undefined && (await maybeClone(`/proc/self/fd/${file.fd}`, target))
    await writer.end()
    if (isCloned) setTime(location, entry)
    return isCloned
  }

  async #patch(file: ComparedFile): Promise<void> {
    const [{ entry, changed }, old] = [file, defined(file.old, 'an old file')]
    const { plan, sharing, signal, claimSpace } = this.#options
    const { reader, patchFile } = this.#files
    const { path, sizeBytes, modifiedNs } = entry
    if (sizeBytes > old.sizeBytes) await this.#assertSizeAllowed(sizeBytes)
    let patchBytes = 0
    // A volume that is kept was in use, perhaps during a power cut, so all of its data is verified.
    for (const segment of sharing === 'reflinks' ? entry.segments : changed) {
      signal.throwIfAborted()
      const position = segment.index * SEGMENT_BYTES
      const bytes = await plan.read(file, segment, { reader, buffer: this.#buffer })
      const before = await reader.read(path, this.#oldBuffer.subarray(0, bytes.length), position)
      const differences = encodeDifferences(bytes, before, position)
      await claimSpace(differences.length)
      await patchFile.appendFile(differences)
      patchBytes += differences.length
    }
    if (patchBytes > 0 || !hasSameStamp(entry, old))
      this.#patches.push({ path, sizeBytes, modifiedNs, patchBytes })
  }

  /** A patch cannot be undone, so it must not exceed the file system's limit. @throws EFBIG */
  async #assertSizeAllowed(sizeBytes: number): Promise<void> {
    const { patchFile } = this.#files
    const { size } = await patchFile.stat()
    await patchFile.truncate(Math.max(size, sizeBytes))
    await patchFile.truncate(size)
  }

  async #writeContent(file: ComparedFile): Promise<void> {
    const { entry } = file
    const { plan, signal, progress, claimSpace } = this.#options
    const { writer, reader } = this.#files
    let position = 0
    for (const segment of entry.segments) {
      signal.throwIfAborted()
      const bytes = await plan.read(file, segment, { reader, buffer: this.#buffer })
      await claimSpace(bytes.length)
      writer.skip(segment.index * SEGMENT_BYTES - position)
      await writer.write(bytes)
      position = segment.index * SEGMENT_BYTES + bytes.length
      progress.doneBytes = Math.min(progress.doneBytes + bytes.length, progress.totalBytes)
    }
    writer.skip(entry.sizeBytes - position)
  }
}

async function locateIn(volume: string, path: string): Promise<OpenLocation> {
  await using root = await Directory.openRoot(volume)
  return await root.find(path, { followsLast: false })
}

/** Holes and attributes with non-ASCII names are rare, and are left to the ordinary calls. */
function isSmallFile({ type, sizeBytes, segments, xattrs }: Entry): boolean {
  const isDense = sizeBytes === 0 || segments.length > 0
  const hasAsciiNames = xattrs.every(([key]) => toByteString(key) === key)
  return type === 'file' && sizeBytes <= SMALL_FILE_BYTES && isDense && hasAsciiNames
}

function xattrsOf({ xattrs }: Entry): Map<string, Uint8Array> {
  return new Map(xattrs.map(([key, value]) => [key, Buffer.from(value, 'base64')]))
}

/** Times are set separately, because Node's calls lose the nanoseconds. */
function toTreeEntry(entry: Entry): TreeEntry {
  const type = entry.type === 'whiteout' ? 'characterDevice' : entry.type
  const xattrs = type === 'directory' ? new Map<string, Uint8Array>() : xattrsOf(entry)
  const { path, linkPath, sizeBytes, mode, uid, gid } = entry
  return {
    type,
    path,
    linkPath,
    sizeBytes,
    mode,
    uid,
    gid,
    xattrs,
    modifiedSeconds: 0,
    major: 0,
    minor: 0,
  }
}

function setTime({ directory, name }: FileLocation, { modifiedNs }: Entry): void {
  setModifiedTime(directory.at(name), BigInt(modifiedNs))
}

/** Names the file in a system error, whose own message has only a path in /proc. */
async function explainingFailure({ path }: Entry, work: Promise<void>): Promise<void> {
  try {
    await work
  } catch (error) {
    if (!hasErrno(error, 'EPERM', 'EACCES', 'ENOTSUP', 'EOPNOTSUPP', 'E2BIG', 'EFBIG', 'EINVAL'))
      throw error
    const message = `cannot reproduce ${fromByteString(path)} on this node: ${errorText(error)}`
    throw new SwarmError('FAILED_PRECONDITION', message, { cause: error })
  }
}
