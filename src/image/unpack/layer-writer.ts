/**
 * The rules for converting a tar into an overlayfs layer. `host/files/tree-writer.ts` writes the
 * files.
 *
 * - `.wh.X` becomes a 0:0 character device, and `.wh..wh..opq` marks its parent as opaque. Other
 *   `.wh..wh.` names belong to aufs and are skipped. `.wh.`, `.wh..` and `.wh...` are rejected,
 *   because they would refer to the layer itself. A whiteout hides only lower layers, never this
 *   layer's own entries. If the system does not allow overlayfs whiteouts (a data directory on
 *   overlayfs, or root without CAP_SYS_ADMIN), the `.wh.` files are kept and counted.
 * - The extended attributes kept are `security.capability` (set after chown) and `user.*`, except
 *   for `user.overlay.*`.
 *
 * Sources: OCI image-spec `layer.md`; kernel `overlayfs.rst` (whiteouts and opaque directories).
 */
import { closeSync, constants, openSync, type Stats } from 'node:fs'
import { SwarmError, hasErrno } from '../../base/errors.ts'
import type { Directory, FileLocation } from '../../host/files/rooted-files.ts'
import { makeNode, setXattr } from '../../host/system-calls.ts'
import { TreeWriter, findEntry, isWithin } from '../../host/files/tree-writer.ts'
import type { FileWithContent } from '../chunks/index-builder.ts'
import { badTar } from '../../formats/tar/tar-error.ts'
import type { TarEntry } from '../../formats/tar/tar-header.ts'
import type { UnpackRequest, UnpackSummary } from './protocol.ts'
import { OPAQUE_NAME, WHITEOUT_PREFIX } from '../../formats/tar/whiteout-names.ts'

const WHITEOUT_META_PREFIX = '.wh..wh.'
/** No O_EXCL, because an archive may contain the same whiteout more than once. */
const PLAIN_WHITEOUT_FLAGS = constants.O_WRONLY | constants.O_CREAT | constants.O_NOFOLLOW
const WHITEOUT_NODE = { type: 'characterDevice', major: 0, minor: 0 } as const
const SPECIAL_BITS = 0o7000
/**
 * Permission bits that are added in user mode, so that the owner can always read files, and enter
 * and modify directories.
 */
const OWNER_DIRECTORY_BITS = 0o700
const OWNER_FILE_BITS = 0o400
/** Longest value of an extended attribute (`XATTR_SIZE_MAX`). */
const MAX_XATTR_BYTES = 65_536
/** Maximum number of implied directories to record. Real images have only a few. */
const MAX_IMPLIED_DIRECTORIES = 10_000
/** Linux's `PATH_MAX`. It applies because a layer's files are later read and deleted by path. */
const MAX_PATH_BYTES = 4096
/** Memory limit for the paths that are retained until the layer is complete. */
const MAX_RETAINED_BYTES = 64 * 2 ** 20
/** Memory overhead of each retained path. */
const PATH_OVERHEAD_BYTES = 100

export type WriterOptions = Pick<UnpackRequest, 'mode' | 'maxBytes' | 'allowDevices'>

export class LayerWriter implements AsyncDisposable {
  readonly #options: WriterOptions
  readonly #root: Directory
  readonly #tree: TreeWriter
  /** Resolved paths of directories that were created because an entry needed them. */
  readonly #implied = new Set<string>()
  /** Skipped device nodes. Hard links to them are skipped too. */
  readonly #skipped = new Set<string>()
  #plainFile: FileWithContent | undefined
  #entries = 0
  #sizeBytes = 0
  #retainedBytes = 0
  #skippedXattrs = 0
  #plainWhiteouts = 0
  #hasReplaced = false

  /** `root` is the layer's directory. */
  constructor(options: WriterOptions, root: Directory) {
    this.#options = options
    this.#root = root
    this.#tree = new TreeWriter(root, {
      setsOwners: options.mode === 'overlay',
      isSparse: true,
      makeNode,
      setXattr: (path, name, value) => this.#setXattr(path, name, value),
      onParentCreated: (path) => {
        assertPathLength(path)
        this.#retain(path)
        this.#implied.add(path)
      },
    })
  }

  /**
   * The file that receives the current entry's content, if the content is stored verbatim (not as a
   * sparse file).
   */
  get plainFile(): FileWithContent | undefined {
    return this.#plainFile
  }

  /** Whether a later entry has replaced content that was already written. */
  get hasReplaced(): boolean {
    return this.#hasReplaced
  }

  /**
   * Starts the next entry.
   * @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED, system errors
   */
  async begin(entry: TarEntry): Promise<void> {
    this.#entries++
    assertPathLength(entry.path)
    const location = await this.#tree.locate(entry.path)
    assertPathLength(`/${location.path}\0`)
    if (location.name.startsWith(WHITEOUT_PREFIX)) await this.#applyWhiteout(location)
    else await this.#create(entry, location)
  }

  /** Writes content of the current entry. */
  write(bytes: Uint8Array): Promise<void> {
    this.#addBytes(bytes.length)
    return this.#tree.write(bytes)
  }

  /** Skips a hole in the current entry. */
  skip(sizeBytes: number): void {
    this.#addBytes(sizeBytes)
    this.#tree.skip(sizeBytes)
  }

  /** Finishes the current entry. */
  end(): Promise<void> {
    this.#plainFile = undefined
    return this.#tree.end()
  }

  /** Finishes the archive. */
  async finish(): Promise<Omit<UnpackSummary, 'tarBytes'>> {
    await this.#tree.finish()
    return {
      entries: this.#entries,
      sizeBytes: this.#sizeBytes,
      skippedDevices: this.#skipped.size,
      skippedXattrs: this.#skippedXattrs,
      plainMarks: this.#plainWhiteouts,
      impliedDirectories: [...this.#implied].slice(0, MAX_IMPLIED_DIRECTORIES),
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#tree[Symbol.asyncDispose]()
  }

  #addBytes(sizeBytes: number): void {
    this.#sizeBytes += sizeBytes
    if (this.#sizeBytes <= this.#options.maxBytes) return
    throw new SwarmError('RESOURCE_EXHAUSTED', `layer: more than ${this.#options.maxBytes} bytes`)
  }

  /**
   * Accounts for a path that stays in memory until the end.
   * @throws RESOURCE_EXHAUSTED
   */
  #retain(path: string): void {
    this.#retainedBytes += path.length + PATH_OVERHEAD_BYTES
    if (this.#retainedBytes > MAX_RETAINED_BYTES) {
      throw new SwarmError('RESOURCE_EXHAUSTED', 'layer: too many directories with long paths')
    }
  }

  async #applyWhiteout({ directory, name }: FileLocation): Promise<void> {
    if (name === OPAQUE_NAME) return this.#setOpaque(directory, '.')
    const hidden = name.slice(WHITEOUT_PREFIX.length)
    if (hidden === '' || hidden === '.' || hidden === '..') {
      throw badTar(`whiteout ${JSON.stringify(name)} does not name a file`)
    }
    if (name.startsWith(WHITEOUT_META_PREFIX)) return
    if ((await directory.entry(hidden)).stats !== undefined)
      await this.#setOpaque(directory, hidden)
    else
      this.#writeWhiteout(
        () => makeNode(directory.at(hidden), 0, WHITEOUT_NODE),
        directory.at(name),
      )
  }

  /** Marks a directory as opaque. Does nothing if the entry is not a directory. */
  async #setOpaque(parent: Directory, name: string): Promise<void> {
    await using directory = await parent.open(name)
    if (directory === undefined) return
    const key = this.#options.mode === 'overlay' ? 'trusted.overlay.opaque' : 'user.overlay.opaque'
    this.#writeWhiteout(
      () => setXattr(directory.at('.'), key, Buffer.from('y')),
      directory.at(OPAQUE_NAME),
    )
  }

  /**
   * Creates an overlayfs whiteout by calling `create`. If the system does not allow that, creates
   * an empty file at `fallbackPath` instead.
   */
  #writeWhiteout(create: () => void, fallbackPath: Buffer): void {
    try {
      create()
    } catch (error) {
      if (!isUnsupported(error)) throw error
      closeSync(openSync(fallbackPath, PLAIN_WHITEOUT_FLAGS, 0o600))
      this.#plainWhiteouts++
    }
  }

  async #create(entry: TarEntry, location: FileLocation): Promise<void> {
    const { path, stats: existing } = location
    const isDirectory = entry.type === 'directory'
    if (existing !== undefined && !(isDirectory && existing.isDirectory())) {
      this.#onReplace(path, existing)
    }
    if (await this.#shouldSkip(entry)) {
      await this.#tree.remove(location)
      this.#retain(path)
      this.#skipped.add(path)
      return
    }
    this.#skipped.delete(path)
    await this.#tree.create({ ...entry, mode: this.#mode(entry) }, location)
    if (entry.type === 'symlink') this.#addBytes(entry.linkPath.length)
    if (entry.type === 'file' && entry.sparse === undefined) {
      this.#plainFile = { path, sizeBytes: entry.sizeBytes }
    }
    if (!isDirectory) return
    this.#retain(path)
    this.#implied.delete(path)
    if (isWhiteout(existing)) await this.#setOpaque(location.directory, location.name)
  }

  /** Call before replacing the file at `path`. */
  #onReplace(path: string, existing: Stats): void {
    this.#hasReplaced ||= existing.isFile() || existing.isDirectory()
    if (!existing.isDirectory()) return
    for (const implied of this.#implied) if (isWithin(implied, path)) this.#implied.delete(implied)
  }

  async #shouldSkip({ type, linkPath }: TarEntry): Promise<boolean> {
    if (type === 'characterDevice' || type === 'blockDevice') {
      return !this.#options.allowDevices || this.#options.mode === 'user'
    }
    if (type !== 'hardlink' || this.#skipped.size === 0) return false
    await using target = await findEntry(this.#root, linkPath)
    return target !== undefined && this.#skipped.has(target.path)
  }

  #mode(entry: TarEntry): number {
    if (this.#options.mode === 'overlay') return entry.mode
    const owner = entry.type === 'directory' ? OWNER_DIRECTORY_BITS : OWNER_FILE_BITS
    return (entry.mode & ~SPECIAL_BITS) | owner
  }

  #setXattr(path: Uint8Array, name: string, value: Uint8Array): void {
    const isCapability = name === 'security.capability' && this.#options.mode === 'overlay'
    const isUser = name.startsWith('user.') && !name.startsWith('user.overlay.')
    if ((!isCapability && !isUser) || name.includes('\0') || value.length > MAX_XATTR_BYTES) {
      this.#skippedXattrs++
      return
    }
    try {
      setXattr(path, name, value)
    } catch (error) {
      // Skip the attribute if the filesystem or file type does not support it, or if it is too
      // large.
      if (!isUnsupported(error) && !(isUser && isTooLarge(error))) throw error
      this.#skippedXattrs++
    }
  }
}

function assertPathLength(path: string): void {
  if (path.length > MAX_PATH_BYTES) throw badTar(`a path is longer than ${MAX_PATH_BYTES} bytes`)
}

function isUnsupported(error: unknown): boolean {
  return hasErrno(error, 'ENOTSUP', 'EOPNOTSUPP', 'EPERM')
}

/**
 * Whether an attribute did not fit. Many filesystems allow only a few KiB of attributes per file.
 */
function isTooLarge(error: unknown): boolean {
  return hasErrno(error, 'ENOSPC', 'E2BIG')
}

function isWhiteout(stat: Stats | undefined): boolean {
  return stat?.isCharacterDevice() === true && stat.rdev === 0
}
