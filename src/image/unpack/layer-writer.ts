/**
 * The rules that make a tar a layer for overlayfs. `host/files/tree-writer.ts` writes the files.
 *
 * - `.wh.X` becomes a character device 0:0, `.wh..wh..opq` the parent's opaque mark; other
 *   `.wh..wh.` names are aufs' own and left out; `.wh.`, `.wh..`, `.wh...` are refused (they would
 *   name the layer itself). A whiteout hides lower layers only, never this layer's own entries.
 *   Where the system refuses these marks (a data directory on overlayfs, root without
 *   CAP_SYS_ADMIN), the archive's own names stay and are counted.
 * - Extended attributes: `security.capability` (after chown) and `user.*` without `user.overlay.*`.
 *
 * Sources: OCI image-spec `layer.md`; kernel `overlayfs.rst` (whiteouts and opaque directories).
 */
import { closeSync, constants, openSync } from 'node:fs'
import type { Stats } from 'node:fs'
import { SwarmError } from '../../base/errors.ts'
import type { Directory, FileLocation } from '../../host/files/rooted-files.ts'
import { systemCode } from '../../base/storage-error.ts'
import { makeNode, setXattr } from '../../host/system-calls.ts'
import { TreeWriter, findEntry, isWithin } from '../../host/files/tree-writer.ts'
import type { FileWithContent } from '../chunks/index-builder.ts'
import { badTar } from '../../formats/tar/tar-error.ts'
import type { TarEntry } from '../../formats/tar/tar-header.ts'
import type { UnpackOrder, UnpackSummary } from './protocol.ts'
import { OPAQUE_NAME, WHITEOUT_PREFIX } from './whiteout-names.ts'

const WHITEOUT_META_PREFIX = '.wh..wh.'
/** The same file may be marked more than once. */
const PLAIN_MARK_FLAGS = constants.O_WRONLY | constants.O_CREAT | constants.O_NOFOLLOW
const WHITEOUT_NODE = { type: 'characterDevice', major: 0, minor: 0 } as const
const SPECIAL_BITS = 0o7000
/** In user mode the owner can always read, and enter and change directories. */
const OWNER_DIRECTORY = 0o700
const OWNER_FILE = 0o400
/** Longest value of an extended attribute (`XATTR_SIZE_MAX`). */
const MAX_XATTR_BYTES = 65_536
/** Directories without an entry that are noted; images have a few. */
const MAX_IMPLIED_DIRECTORIES = 10_000
/** `PATH_MAX` of Linux: the files of a layer are later read and deleted by their paths. */
const MAX_PATH_BYTES = 4096
/** Bytes of the paths that are kept until the layer is complete. */
const MAX_KEPT_BYTES = 64 * 2 ** 20
/** What a kept path takes besides its own bytes. */
const KEPT_OVERHEAD_BYTES = 100

/** How entries are applied. */
export type WriterOptions = Pick<UnpackOrder, 'mode' | 'maxBytes' | 'allowDevices'>

/** Writes one layer. */
export class LayerWriter implements AsyncDisposable {
  readonly #order: WriterOptions
  readonly #root: Directory
  readonly #tree: TreeWriter
  /** Resolved paths of directories that were created because an entry needed them. */
  readonly #implied = new Set<string>()
  /** Device nodes that were left out: hard links to them are left out too. */
  readonly #skipped = new Set<string>()
  #plainFile: FileWithContent | undefined
  #entries = 0
  #sizeBytes = 0
  #keptBytes = 0
  #skippedXattrs = 0
  #plainMarks = 0
  #hasReplaced = false

  /** `root` is the layer's directory. */
  constructor(order: WriterOptions, root: Directory) {
    this.#order = order
    this.#root = root
    this.#tree = new TreeWriter(root, {
      setsOwners: order.mode === 'overlay',
      makesHoles: true,
      makeNode,
      setXattr: (path, name, value) => this.#setXattr(path, name, value),
      onImplied: (path) => {
        assertShort(path)
        this.#keep(path)
        this.#implied.add(path)
      },
    })
  }

  /** Where the content of the present entry goes, if it is stored one to one. */
  get plainFile(): FileWithContent | undefined {
    return this.#plainFile
  }

  /** Whether content that was written is gone or elsewhere. */
  get hasReplaced(): boolean {
    return this.#hasReplaced
  }

  /** Takes the next entry. @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED, system errors */
  async begin(entry: TarEntry): Promise<void> {
    this.#entries++
    assertShort(entry.path)
    const place = await this.#tree.locate(entry.path)
    assertShort(`/${place.path}\0`)
    if (place.name.startsWith(WHITEOUT_PREFIX)) await this.#whiteout(place)
    else await this.#create(entry, place)
  }

  /** Content of the entry that began last. */
  write(bytes: Uint8Array): Promise<void> {
    this.#count(bytes.length)
    return this.#tree.write(bytes)
  }

  /** Content that is all zeros. */
  skip(sizeBytes: number): void {
    this.#count(sizeBytes)
    this.#tree.skip(sizeBytes)
  }

  /** The entry's content is complete. */
  end(): Promise<void> {
    this.#plainFile = undefined
    return this.#tree.end()
  }

  /** The archive is complete. */
  async finish(): Promise<Omit<UnpackSummary, 'tarBytes'>> {
    await this.#tree.finish()
    return {
      entries: this.#entries,
      sizeBytes: this.#sizeBytes,
      skippedDevices: this.#skipped.size,
      skippedXattrs: this.#skippedXattrs,
      plainMarks: this.#plainMarks,
      impliedDirectories: [...this.#implied].slice(0, MAX_IMPLIED_DIRECTORIES),
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#tree[Symbol.asyncDispose]()
  }

  #count(sizeBytes: number): void {
    this.#sizeBytes += sizeBytes
    if (this.#sizeBytes <= this.#order.maxBytes) return
    throw new SwarmError('RESOURCE_EXHAUSTED', `layer: more than ${this.#order.maxBytes} bytes`)
  }

  /** To be called for each path that stays in memory to the end. @throws RESOURCE_EXHAUSTED */
  #keep(path: string): void {
    this.#keptBytes += path.length + KEPT_OVERHEAD_BYTES
    if (this.#keptBytes > MAX_KEPT_BYTES) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'layer: too many directories with long paths')
    }
  }

  async #whiteout({ directory, name }: FileLocation): Promise<void> {
    if (name === OPAQUE_NAME) return this.#setOpaque(directory, '.')
    const hidden = name.slice(WHITEOUT_PREFIX.length)
    if (hidden === '' || hidden === '.' || hidden === '..') {
      throw badTar(`whiteout ${JSON.stringify(name)} does not name a file`)
    }
    if (name.startsWith(WHITEOUT_META_PREFIX)) return
    if ((await directory.entry(hidden)).stats !== undefined)
      await this.#setOpaque(directory, hidden)
    else this.#mark(() => makeNode(directory.at(hidden), 0, WHITEOUT_NODE), directory.at(name))
  }

  /** Does nothing unless the entry is a directory. */
  async #setOpaque(parent: Directory, name: string): Promise<void> {
    await using directory = await parent.open(name)
    if (directory === undefined) return
    const key = this.#order.mode === 'overlay' ? 'trusted.overlay.opaque' : 'user.overlay.opaque'
    this.#mark(() => setXattr(directory.at('.'), key, Buffer.from('y')), directory.at(OPAQUE_NAME))
  }

  /** Sets overlayfs' mark, or makes the file `plain` where the system has no such marks. */
  #mark(set: () => void, plain: Buffer): void {
    try {
      set()
    } catch (error) {
      if (!isRefusal(error)) throw error
      closeSync(openSync(plain, PLAIN_MARK_FLAGS, 0o600))
      this.#plainMarks++
    }
  }

  async #create(entry: TarEntry, place: FileLocation): Promise<void> {
    const { path, stats: existing } = place
    const isDirectory = entry.type === 'directory'
    if (existing !== undefined && !(isDirectory && existing.isDirectory())) {
      this.#forget(path, existing)
    }
    if (await this.#isLeftOut(entry)) {
      await this.#tree.remove(place)
      this.#keep(path)
      this.#skipped.add(path)
      return
    }
    this.#skipped.delete(path)
    await this.#tree.create({ ...entry, mode: this.#mode(entry) }, place)
    if (entry.type === 'file' && entry.sparse === undefined) {
      this.#plainFile = { path, sizeBytes: entry.sizeBytes }
    }
    if (!isDirectory) return
    this.#keep(path)
    this.#implied.delete(path)
    if (isWhiteout(existing)) await this.#setOpaque(place.directory, place.name)
  }

  /** To be called before the file at `path` is replaced. */
  #forget(path: string, existing: Stats): void {
    this.#hasReplaced ||= existing.isFile() || existing.isDirectory()
    if (!existing.isDirectory()) return
    for (const implied of this.#implied) if (isWithin(implied, path)) this.#implied.delete(implied)
  }

  async #isLeftOut({ type, linkPath }: TarEntry): Promise<boolean> {
    if (type === 'characterDevice' || type === 'blockDevice') {
      return !this.#order.allowDevices || this.#order.mode === 'user'
    }
    if (type !== 'hardlink' || this.#skipped.size === 0) return false
    await using target = await findEntry(this.#root, linkPath)
    return target !== undefined && this.#skipped.has(target.path)
  }

  #mode(entry: TarEntry): number {
    if (this.#order.mode === 'overlay') return entry.mode
    const owner = entry.type === 'directory' ? OWNER_DIRECTORY : OWNER_FILE
    return (entry.mode & ~SPECIAL_BITS) | owner
  }

  #setXattr(path: Uint8Array, name: string, value: Uint8Array): void {
    const isCapability = name === 'security.capability' && this.#order.mode === 'overlay'
    const isUser = name.startsWith('user.') && !name.startsWith('user.overlay.')
    if ((!isCapability && !isUser) || name.includes('\0') || value.length > MAX_XATTR_BYTES) {
      this.#skippedXattrs++
      return
    }
    try {
      setXattr(path, name, value)
    } catch (error) {
      // No such attributes on this file system, or none on this kind of file, or none of this size.
      if (!isRefusal(error) && !(isUser && isTooLarge(error))) throw error
      this.#skippedXattrs++
    }
  }
}

function assertShort(path: string): void {
  if (path.length > MAX_PATH_BYTES) throw badTar(`a path is longer than ${MAX_PATH_BYTES} bytes`)
}

function isRefusal(error: unknown): boolean {
  return ['ENOTSUP', 'EOPNOTSUPP', 'EPERM'].includes(systemCode(error) ?? '')
}

/** Many file systems have a few KiB for all attributes of a file. */
function isTooLarge(error: unknown): boolean {
  return ['ENOSPC', 'E2BIG'].includes(systemCode(error) ?? '')
}

function isWhiteout(stat: Stats | undefined): boolean {
  return stat?.isCharacterDevice() === true && stat.rdev === 0
}
