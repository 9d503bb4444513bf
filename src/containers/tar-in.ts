/** Extracts a tar archive into a directory of a container or a build context. */
import { resolveUser, readUserFiles } from '../runtime/shared/user.ts'
import { hasErrno, invalidArgument, SwarmError } from '../base/errors.ts'
import {
  Directory,
  toByteString,
  fromByteString,
  type FileLocation,
} from '../host/files/rooted-files.ts'
import { extractArchive } from '../host/files/tree-extraction.ts'
import { TreeWriter, type WriteRules } from '../host/files/tree-writer.ts'
import type { TarEntry } from '../formats/tar/tar-header.ts'
import { TarReader } from '../formats/tar/tar-reader.ts'
import { ROOT, withHostOwner, type IdMapping, type Owner } from '../runtime/shared/id-mapping.ts'

/** @limit volumes Entries in an archive for `cp`. Its files can total 64 GiB. */
const ENTRIES_MAX = 1_000_000

export interface UnpackOptions {
  readonly tar: AsyncIterable<Uint8Array>
  /** Refuses to replace a directory with a file, or a file with a directory. */
  readonly noOverwriteDirNonDir: boolean
  /** The owner of all extracted files, as `USER:GROUP`. Defaults to the owners in the archive. */
  readonly owner?: string | undefined
  /** Set if the root has the owners of a user namespace. */
  readonly mapping?: IdMapping | undefined
  /** Accepts an archive whose last entry is complete but is not padded to a full block. */
  readonly mayLackPadding?: boolean
  /** Is called before an entry is written, and may throw to reject the archive. */
  readonly onEntry?: (entry: TarEntry) => void
}

/** Creates a tar reader with the limits of `cp`. */
export function createCopyReader(): TarReader {
  return new TarReader({ maxEntries: ENTRIES_MAX })
}

/** @throws NOT_FOUND if the directory does not exist; INVALID_ARGUMENT */
export async function unpackInRoot(
  root: string,
  path: string,
  { tar, noOverwriteDirNonDir, owner, mapping, mayLackPadding = false, onEntry }: UnpackOptions,
): Promise<void> {
  await using directory = await Directory.openRoot(root)
  const target = await resolveTarget(directory, path)
  const ownership = owner === undefined ? undefined : await lookUpOwner(root, owner)
  // Only set owners when running as root. Otherwise, containers have only one user.
  const setsOwners = process.geteuid?.() === 0
  await using writer = new TreeWriter(directory, {
    target,
    setsOwners,
    isSparse: false,
    makeNode,
    parentOwner: mapping && withHostOwner(ROOT, mapping),
  })
  const reader = createCopyReader()
  try {
    await extractArchive(tar, reader, (header) => {
      onEntry?.(header)
      const entry = withHostOwner({ ...header, ...ownership }, mapping)
      const begin = (): Promise<TreeWriter> => beginEntry(writer, entry, noOverwriteDirNonDir)
      return { begin, batch: { writer, entry } }
    })
    reader.finish({ mayLackPadding })
    await writer.finish()
  } catch (error) {
    if (!hasErrno(error, 'EROFS')) throw error
    const message = `cannot copy to ${path}: it is mounted read-only in the container`
    throw new SwarmError('FAILED_PRECONDITION', message, { cause: error })
  }
}

/** Resolves the path of the directory to extract into. */
async function resolveTarget(root: Directory, path: string): Promise<string> {
  await using target = await root.find(toByteString(path), { followsLast: true })
  if (target.stats === undefined) {
    throw new SwarmError('NOT_FOUND', `Could not find the file ${path} in the container`)
  }
  if (target.stats.isDirectory()) return target.path
  throw invalidArgument('extraction point is not a directory')
}

async function lookUpOwner(root: string, user: string): Promise<Owner> {
  const { passwd, group } = await readUserFiles(root)
  const { uid, gid } = resolveUser({ user, groups: [], passwd, group })
  return { uid, gid }
}

async function beginEntry(
  writer: TreeWriter,
  entry: TarEntry,
  noOverwriteDirNonDir: boolean,
): Promise<TreeWriter> {
  const location = await writer.locate(entry.path)
  if (noOverwriteDirNonDir) assertSameKind(location, entry.type === 'directory')
  await writer.create(entry, location)
  return writer
}

function assertSameKind({ path, stats }: FileLocation, isDirectory: boolean): void {
  if (stats === undefined || stats.isDirectory() === isDirectory) return
  const [old, other] = isDirectory ? ['non-directory', 'directory'] : ['directory', 'non-directory']
  throw invalidArgument(`cannot overwrite ${old} "/${fromByteString(path)}" with ${other}`)
}

/**
 * Creates a device or named pipe. The system call module is loaded on first use, because few
 * archives contain either.
 */
async function makeNode(...args: Parameters<WriteRules['makeNode']>): Promise<void> {
  const calls = await import('../host/system-calls.ts')
  calls.makeNode(...args)
}
