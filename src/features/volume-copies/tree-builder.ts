/**
 * Builds a new copy next to the existing volume, without changing the existing one. If that volume
 * is going to be discarded, files that changed little or not at all are hard links to its files,
 * and their changes are stored as patches for the installation. If it is going to be kept, they are
 * reflinks where possible, because the task would later write through a hard link.
 */
import { link, mkdir, open, type FileHandle } from 'node:fs/promises'
import { isDeepStrictEqual } from 'node:util'
import { SwarmError, errorText, hasErrno } from '../../base/errors.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { SMALL_FILE_BYTES } from '../../host/files/file-inspection.ts'
import {
  Directory,
  fromByteString,
  openFile,
  toByteString,
  type FileLocation,
} from '../../host/files/rooted-files.ts'
import { TreeWriter, type TreeEntry } from '../../host/files/tree-writer.ts'
import { makeNode, setModifiedTime, setXattr } from '../../host/system-calls.ts'
import type { ChunkPlan, ComparedFile } from './chunk-plan.ts'
import { EntryListBuilder, type EntryList } from '../../volumes/scanning/entry-list.ts'
import { encodeDifferences, type FilePatch } from '../../volumes/scanning/file-patches.ts'
import { isSameEntry, type Entry } from '../../volumes/scanning/entry.ts'
import type { StepContext } from './messages.ts'
import { SEGMENT_BYTES, byIndex, chunksOf, segmentLength } from '../../volumes/scanning/segments.ts'
import { maybeClone } from '../../volumes/shared-extents.ts'
import { FileBatches } from './file-batches.ts'
import { VolumeReader } from './volume-reader.ts'

/** The space that is assumed for a file's inode and name. */
const ENTRY_BYTES = 4_096
const ENTRIES_PER_SLICE = 200
const SET_ID_BITS = 0o6000
const OWNER_WRITE = 0o200

export type Sharing = 'hard links' | 'reflinks' | 'none'

interface BuildOptions extends StepContext {
  readonly plan: ChunkPlan
  readonly paths: Readonly<Record<'volume' | 'tree' | 'patches', string>>
  /** The way in which the new copy may share files with the existing volume. */
  readonly sharing: Sharing
  /** Called before bytes are written. @throws STORAGE_FULL */
  readonly claimSpace: (bytes: number) => Promise<void>
}

/** Returns the patches that complete the tree. The caller must sync the result. */
export async function buildTree(
  entries: EntryList,
  options: BuildOptions,
): Promise<readonly FilePatch[]> {
  const { paths } = options
  await mkdir(paths.tree, { mode: 0o700 })
  await using root = await Directory.openRoot(paths.tree)
  await using writer = new TreeWriter(root, {
    setsOwners: true,
    isSparse: true,
    makeNode,
    setXattr,
  })
  await using reader = new VolumeReader(paths.volume)
  await using patchFile = await open(paths.patches, 'w', 0o600)
  await using batches = new FileBatches(root, paths.volume)
  const builder = new TreeBuilder({ writer, batches, reader, patchFile }, options)
  const listed = new EntryListBuilder()
  for (const entry of entries) {
    await explainingFailure(entry, builder.add(entry))
    if (entry.type === 'directory') listed.add(entry)
  }
  await batches.flush()
  // Attributes of directories come last, because new files would inherit a default ACL.
  const directories = listed.finish()
  for (const entry of directories) await explainingFailure(entry, builder.setXattrs(entry))
  await writer.finish()
  for (const entry of directories) setTime(await writer.locate(entry.path), entry)
  return builder.patches
}

/** Estimates the space that the tree and its patches need, on the high side. */
export async function bytesToBuild(
  entries: EntryList,
  { plan, sharing }: Pick<BuildOptions, 'plan' | 'sharing'>,
): Promise<number> {
  const slices = new StepSlices(ENTRIES_PER_SLICE)
  let bytes = 0
  for (const entry of entries) {
    const file = plan.compare(entry)
    const { dataBytes, changedBytes } = measure(file)
    const isShared = sharing !== 'none' && file.old !== undefined && canReuse(file, file.old)
    bytes += isShared ? 2 * changedBytes : dataBytes + ENTRY_BYTES
    await slices.maybeYield(1 + entry.segments.length)
  }
  return bytes
}

interface OpenFiles {
  readonly writer: TreeWriter
  readonly batches: FileBatches
  readonly reader: VolumeReader
  readonly patchFile: FileHandle
}

class TreeBuilder {
  readonly patches: FilePatch[] = []
  readonly #files: OpenFiles
  readonly #options: BuildOptions
  readonly #buffer = Buffer.allocUnsafeSlow(SEGMENT_BYTES)
  readonly #oldBuffer = Buffer.allocUnsafeSlow(SEGMENT_BYTES)

  constructor(files: OpenFiles, options: BuildOptions) {
    this.#files = files
    this.#options = options
  }

  async add(entry: Entry): Promise<void> {
    const { plan, signal, progress, sharing, claimSpace } = this.#options
    const { batches } = this.#files
    signal.throwIfAborted()
    await claimSpace(ENTRY_BYTES)
    const doneBytes = progress.doneBytes + entry.sizeBytes
    const file = plan.compare(entry)
    const old = sharing === 'none' ? undefined : file.old
    if (sharing === 'hard links' && old !== undefined && isSameEntry(entry, old))
      await batches.link(entry.path)
    else {
      // A hard link may refer to a file that is still queued.
      if (entry.type === 'hardlink') await batches.flush()
      const isReused =
        old !== undefined && canReuse(file, old) && (await this.#maybePatch(file, old))
      if (!isReused) await (isSmallFile(entry) ? this.#queueFile(file) : this.#create(file))
    }
    progress.doneBytes = Math.min(doneBytes, progress.totalBytes)
  }

  async setXattrs(entry: Entry): Promise<void> {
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
  async #maybeShare({ entry, changed }: ComparedFile, old: Entry): Promise<boolean> {
    const { paths, sharing } = this.#options
    const { writer } = this.#files
    await using root = await Directory.openRoot(paths.volume)
    await using source = await root.find(entry.path, { followsLast: false })
    const location = await writer.locate(entry.path)
    const target = location.directory.at(location.name)
    if (sharing === 'hard links') {
      // A patch would also change the file under another name, perhaps a backup.
      const isPatched = changed.length > 0 || !hasSameStamp(entry, old)
      if (isPatched && source.stats?.nlink !== 1) return false
      await link(source.directory.at(source.name), target)
      return true
    }
    await using file = await openFile(source)
    await writer.create(toTreeEntry(entry), location)
    const isCloned = file !== undefined && (await maybeClone(`/proc/self/fd/${file.fd}`, target))
    await writer.end()
    if (isCloned) setTime(location, entry)
    return isCloned
  }

  async #maybePatch(file: ComparedFile, old: Entry): Promise<boolean> {
    const { entry, changed } = file
    const { plan, sharing, signal, claimSpace } = this.#options
    const { reader, patchFile } = this.#files
    const { path, sizeBytes, modifiedNs } = entry
    if (!(await this.#maybeShare(file, old))) return false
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
      this.patches.push({ path, sizeBytes, modifiedNs, patchBytes })
    return true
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

function measure({
  entry,
  changed,
  old,
}: ComparedFile): Record<'dataBytes' | 'changedBytes', number> {
  const before = byIndex(old?.segments ?? [])
  let [dataBytes, changedBytes] = [0, 0]
  for (const segment of entry.segments) {
    dataBytes += segmentLength(segment.index, entry.sizeBytes)
    if (!changed.includes(segment)) continue
    const oldChunks = chunksOf(before.get(segment.index) ?? { keys: '' })
    const oldKeys = new Map(oldChunks.map(({ offset, key }) => [offset, key]))
    for (const { key, offset, sizeBytes } of chunksOf(segment))
      if (oldKeys.get(offset) !== key) changedBytes += sizeBytes
  }
  return { dataBytes, changedBytes }
}

/** A patch is written twice, so it pays off only if less than half of the file changed. */
function canReuse(file: ComparedFile, old: Entry): boolean {
  const { entry } = file
  const { mode, uid, gid, xattrs } = entry
  if (!isDeepStrictEqual([mode, uid, gid, xattrs], [old.mode, old.uid, old.gid, old.xattrs]))
    return false
  const { dataBytes, changedBytes } = measure(file)
  // A patch cannot make holes.
  const after = byIndex(entry.segments)
  if (
    old.segments.some(({ index }) => !after.has(index) && index * SEGMENT_BYTES < entry.sizeBytes)
  )
    return false
  if (changedBytes === 0 && hasSameStamp(entry, old)) return true
  // Writing to a file would clear its privileges.
  const isPlain =
    (mode & (SET_ID_BITS | OWNER_WRITE)) === OWNER_WRITE &&
    xattrs.every(([key]) => key !== 'security.capability')
  return isPlain && changedBytes < dataBytes / 2
}

/** Holes and attributes with non-ASCII names are rare, and are left to the ordinary calls. */
function isSmallFile({ type, sizeBytes, segments, xattrs }: Entry): boolean {
  const isDense = sizeBytes === 0 || segments.length > 0
  const hasAsciiNames = xattrs.every(([key]) => toByteString(key) === key)
  return type === 'file' && sizeBytes <= SMALL_FILE_BYTES && isDense && hasAsciiNames
}

function hasSameStamp(entry: Entry, old: Entry): boolean {
  return entry.sizeBytes === old.sizeBytes && entry.modifiedNs === old.modifiedNs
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
