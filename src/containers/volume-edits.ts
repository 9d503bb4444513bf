/**
 * Compares a client's files with those in the volume of a data folder, and replaces them
 * (docs/internals/volumes.md#bind-mounts).
 */
import { createHash } from 'node:crypto'
import { lchown, lstat, lutimes, mkdir, open, rename, rm, writeFile } from 'node:fs/promises'
import { syncPath } from '../base/durable-file.ts'
import { preconditionError } from '../base/errors.ts'
import {
  Directory,
  fromByteString,
  openFile,
  toByteString,
  type FileLocation,
} from '../host/files/rooted-files.ts'
import type { EditState, FileEdit, Volume } from '../store/specs/local-volume.ts'
import { replacedFilesPath } from '../volumes/volume-directories.ts'

const SECOND_NS = 1_000_000_000n
const TEMPORARY_NAME = '.skein-edit'

/** @throws FAILED_PRECONDITION */
export async function editFile(volume: Volume, edit: FileEdit): Promise<EditState> {
  await using root = await Directory.openRoot(volume.mountpoint)
  return await visit(root, edit.Path.split('/'), edit, volume)
}

async function visit(
  directory: Directory,
  names: readonly string[],
  edit: FileEdit,
  volume: Volume,
): Promise<EditState> {
  const [name = '', ...rest] = names
  await using inner = rest.length === 0 ? undefined : await directory.open(name)
  if (inner !== undefined) return await visit(inner, rest, edit, volume)
  const location = await directory.entry(name)
  const { stats } = location
  const isReplaceable = stats === undefined || (stats.isFile() && rest.length === 0)
  const state = isReplaceable ? await compare(location, edit) : 'outdated'
  if (state === 'unchanged') return state
  if (edit.Content !== undefined && (state === 'edited' || edit.Overwrite === true)) {
    const path = fromByteString(location.path)
    if (!isReplaceable) throw preconditionError(`${path} has another file type in the volume`)
    await keepCopy(volume, location)
    await store(directory, names, edit)
    return 'sent'
  }
  const isRecent = edit.ModifiedSeconds * 1000 > Date.parse(volume.createdAt)
  return state === 'outdated' && isRecent ? 'disputed' : state
}

async function compare(
  { directory, name, stats }: FileLocation,
  edit: FileEdit,
): Promise<EditState> {
  // The directory's time shows whether a missing file may have been deleted.
  if (stats === undefined) return (await isAsSent(directory.at('.'))) ? 'edited' : 'outdated'
  if (stats.size === edit.SizeBytes && (await hasContent(directory, name, edit))) return 'unchanged'
  if (edit.ModifiedSeconds * 1000 < stats.mtimeMs) return 'outdated'
  return (await isAsSent(directory.at(name))) ? 'edited' : 'disputed'
}

async function hasContent(directory: Directory, name: string, edit: FileEdit): Promise<boolean> {
  await using file = await openFile({ directory, name })
  if (file === undefined) return false
  if (edit.Digest === undefined) return (await file.stat()).mtimeMs === edit.ModifiedSeconds * 1000
  const hash = createHash('sha256')
  for await (const chunk of file.createReadStream({ autoClose: false }))
    hash.update(chunk as Buffer)
  return hash.digest('hex') === edit.Digest
}

/**
 * A client's files have times in whole seconds, whereas the kernel records a write in nanoseconds.
 * The time of the last status change shows that the file system stores those.
 */
async function isAsSent(path: Buffer): Promise<boolean> {
  const { mtimeNs, ctimeNs } = await lstat(path, { bigint: true })
  return mtimeNs % SECOND_NS === 0n && ctimeNs % SECOND_NS !== 0n
}

/** A service can set a file's time, as tar does, so even one that looks untouched may be data. */
async function keepCopy(volume: Volume, location: FileLocation): Promise<void> {
  await using file = await openFile(location)
  if (file === undefined) return
  const parent = `${toByteString(replacedFilesPath(volume))}/${location.path}`
  await mkdir(Buffer.from(parent, 'latin1'), { recursive: true, mode: 0o700 })
  const path = Buffer.from(`${parent}/${(await file.stat()).ctime.toISOString()}`, 'latin1')
  await writeFile(path, file.createReadStream({ autoClose: false }), { flush: true })
}

/** A file keeps its owner and permissions. A new one gets the owner of its directory. */
async function store(
  directory: Directory,
  names: readonly string[],
  edit: FileEdit,
): Promise<void> {
  const [name = '', ...rest] = names
  const { Content: content = '', ModifiedSeconds: seconds } = edit
  const [self, path] = [directory.at('.'), directory.at(name)]
  const [parent, wasAsSent] = [await lstat(self), await isAsSent(self)]
  const { stats: old } = await directory.entry(name)
  const { uid, gid } = old ?? parent
  // Even after a failure, the directory must not look as if the service had changed it.
  await using undo = new AsyncDisposableStack()
  if (wasAsSent) undo.defer(() => lutimes(self, parent.atime, parent.mtime))
  if (rest.length > 0) {
    await mkdir(path, parent.mode & 0o777)
    await lchown(path, uid, gid)
    await lutimes(path, seconds, seconds)
    await using inner = await directory.open(name)
    if (inner === undefined) throw preconditionError('a new directory has disappeared; try again')
    await store(inner, rest, edit)
  } else {
    const temporary = directory.at(TEMPORARY_NAME)
    await rm(temporary, { force: true })
    undo.defer(() => rm(temporary, { force: true }))
    await using file = await open(temporary, 'wx', 0o600)
    await file.writeFile(content, 'base64')
    await file.chown(uid, gid)
    await file.chmod((old?.mode ?? edit.Mode) & 0o777)
    await file.utimes(seconds, seconds)
    await file.sync()
    await rename(temporary, path)
  }
  await syncPath(self.toString())
}
