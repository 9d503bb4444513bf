/** Lists the files of a volume as the entries of a manifest. */
import { createHash } from 'node:crypto'
import { PackedMap } from '../../base/packed-map.ts'
import { SELINUX_LABEL } from '../../formats/tar/file-metadata.ts'
import type { FileInfo } from '../../host/files/file-inspection.ts'
import { fromByteString } from '../../host/files/rooted-files.ts'
import { metadataJson } from './entry-list.ts'
import type { Entry } from './entry.ts'
import type { Segment } from './segments.ts'
import { walkTree, type FileBatch, type WalkOptions } from './tree-walk.ts'

const HASHED_LENGTH = 64 << 10

export interface TreeCounts {
  /** Number of device files. They would give the destination's containers access to its devices. */
  skippedFiles: number
}

/** Undefined if the file has vanished. */
export type Segments = readonly Segment[] | undefined

export interface ListOptions extends Partial<WalkOptions> {
  /** Without this option, files have no segments. */
  readonly segmentsOf?: (file: FileInfo, batch: FileBatch) => Segments | Promise<Segments>
  readonly onEntry?: ((entry: Entry, file: FileInfo) => void) | undefined
}

/**
 * Lists a tree in a fixed order, parents first. Sockets and files that vanish are left out.
 * @throws RESOURCE_EXHAUSTED
 */
export async function listTree(root: string, options: ListOptions = {}): Promise<TreeCounts> {
  const counts: TreeCounts = { skippedFiles: 0 }
  /** The first path of each file that has several. */
  const firstPaths = new PackedMap<string>()
  const { segmentsOf = () => [], onEntry = () => {} } = options
  const visit = async (batch: FileBatch): Promise<void> => {
    await options.visit?.(batch)
    for (const file of batch.files) {
      const type = typeOf(file)
      if (type === undefined) {
        if (file.type !== 'socket') counts.skippedFiles += 1
        continue
      }
      const inode = type !== 'directory' && file.nlink > 1 ? inodeKey(file) : undefined
      const linkPath = inode && firstPaths.get(inode)
      const found = type === 'file' && linkPath === undefined ? segmentsOf(file, batch) : []
      const segments = found instanceof Promise ? await found : found
      if (segments === undefined) continue
      const entry = toEntry(file, { prefix: batch.prefix, type, segments })
      if (inode !== undefined && linkPath === undefined) firstPaths.set(inode, entry.path)
      onEntry(linkPath === undefined ? entry : asHardLink(entry, linkPath), file)
    }
  }
  await walkTree(root, { ...options, visit })
  return counts
}

/** Returns the fingerprint that the tree's `EntryList` would have, without reading its files. */
export async function treeFingerprint(root: string): Promise<string> {
  const hash = createHash('sha256')
  let text = ''
  await listTree(root, {
    onEntry(entry) {
      text += metadataJson(entry)
      if (text.length < HASHED_LENGTH) return
      hash.update(text)
      text = ''
    },
  })
  return hash.update(text).digest('base64')
}

export function inodeKey({ dev, ino }: FileInfo): string {
  return `${dev}:${ino}`
}

export function stampOf({ ctimeNs, mtimeNs, sizeBytes }: FileInfo): string {
  return `${ctimeNs} ${mtimeNs} ${sizeBytes}`
}

function toEntry(
  file: FileInfo,
  { prefix, type, segments }: Pick<FileBatch, 'prefix'> & Pick<Entry, 'type' | 'segments'>,
): Entry {
  return {
    path: prefix + file.name,
    type,
    mode: file.mode,
    uid: file.uid,
    gid: file.gid,
    modifiedNs: String(file.mtimeNs),
    sizeBytes: type === 'file' ? file.sizeBytes : 0,
    linkPath: file.linkPath,
    xattrs: file.xattrs.size === 0 ? [] : xattrsOf(file),
    segments,
  }
}

function asHardLink(entry: Entry, linkPath: string): Entry {
  return { ...entry, type: 'hardlink', sizeBytes: 0, linkPath, xattrs: [] }
}

function typeOf({ type, rdev }: FileInfo): Entry['type'] | undefined {
  if (type === 'characterDevice') return rdev === 0 ? 'whiteout' : undefined
  return type === 'blockDevice' || type === 'socket' ? undefined : type
}

/** SELinux labels depend on the node, so they are not copied. */
function xattrsOf({ xattrs }: FileInfo): Entry['xattrs'] {
  return [...xattrs]
    .filter(([key]) => key !== SELINUX_LABEL)
    .map(([key, value]): [string, string] => [
      fromByteString(key),
      Buffer.from(value).toString('base64'),
    ])
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
}
