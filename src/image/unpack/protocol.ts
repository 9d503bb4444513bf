/**
 * What the daemon and its unpacking child say to each other. The child gets an {@link UnpackOrder}
 * as its one argument and the uncompressed tar on standard input; it answers one {@link
 * UnpackReport} as JSON on standard output.
 */
import type { ErrorCode } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'

/**
 * Files that the child gets open beside its standard ones, to describe the layer as chunks
 * (`chunks/`): what the layer's files do not hold, the index, and the places.
 */
export const DESCRIPTION_FILES = { rest: 3, index: 4, places: 5 } as const

/** With this as its first argument the single executable is the child. */
export const UNPACK_COMMAND = 'unpack-layer'

/** What to unpack, and how. */
export interface UnpackOrder {
  /** Existing, empty directory of the layer. */
  readonly directory: string
  /** Digest of the tar. */
  readonly diffId: Digest
  /** The layer was unpacked before, and is only described. */
  readonly isThere?: boolean
  /**
   * `overlay`: as root, chrooted, owners and capabilities kept, whiteouts for overlayfs.
   * `user`: without root, no chroot (strict path checks only), everything owned by the user, opaque
   * directories marked in `user.*` (overlay option `userxattr`).
   */
  readonly mode: 'overlay' | 'user'
  readonly maxEntries: number
  /** Sum of file contents in bytes. */
  readonly maxBytes: number
  /** Whether block and character devices are made; else they are left out. */
  readonly allowDevices: boolean
}

/** What a finished layer contains. */
export interface UnpackSummary {
  readonly entries: number
  /** Sum of file contents. */
  readonly sizeBytes: number
  /** Device nodes left out by policy. */
  readonly skippedDevices: number
  /** Extended attributes left out by policy or because the file system has none. */
  readonly skippedXattrs: number
  /**
   * Whiteouts kept as files, `.wh.NAME` and `.wh..wh..opq`, because the system refused overlayfs'
   * own marks: a layer with any cannot be mounted, only copied (`layer-copy.ts`).
   */
  readonly plainMarks: number
  /**
   * Directories that the archive has files in but no entry for, as byte strings: in an image they
   * keep the owner and mode that lower layers give them.
   */
  readonly impliedDirectories: readonly string[]
  /**
   * Of the layer's tar, if that was put together again from the directory and its description. It
   * cannot be when the archive replaces files of its own.
   */
  readonly tarBytes?: number
}

/** The child's answer. */
export type UnpackReport =
  | { readonly type: 'done'; readonly summary: UnpackSummary }
  | { readonly type: 'failed'; readonly code: ErrorCode; readonly message: string }
