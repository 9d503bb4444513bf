/**
 * The protocol between the daemon and the unpacker child. The child receives an
 * {@link UnpackRequest} as its only argument and the uncompressed tar on standard input. It prints
 * one {@link UnpackReport} as JSON on standard output.
 */
import type { ErrorCode } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'

/**
 * Extra file descriptors that the child inherits for the layer's chunk index (`chunks/`): the tar
 * metadata, the index and the chunk locations. The keys are the file names on disk.
 */
export const INDEX_FILES = { rest: 3, index: 4, places: 5 } as const

/** The first argument that makes the single executable run as the unpacker. */
export const UNPACK_COMMAND = 'unpack-layer'

export interface UnpackRequest {
  /** The layer's directory, which must exist and be empty. */
  readonly directory: string
  /** Digest of the tar. */
  readonly diffId: Digest
  /** If true, the layer is already unpacked and only the index is built. */
  readonly isThere?: boolean
  /**
   * `overlay` runs as root in a chroot, preserves owners and capabilities, and writes overlayfs
   * whiteouts. `user` runs without root or a chroot, relying on strict path checks; the user owns
   * every file, and opaque directories are marked in `user.*` (overlay option `userxattr`).
   */
  readonly mode: 'overlay' | 'user'
  readonly maxEntries: number
  /** Maximum total size of the file contents. */
  readonly maxBytes: number
  /** Whether block and character devices are created. Otherwise they are skipped. */
  readonly allowDevices: boolean
}

/** Statistics about an unpacked layer. */
export interface UnpackSummary {
  readonly entries: number
  /** Total size of the file contents. */
  readonly sizeBytes: number
  /** Number of device nodes skipped by policy. */
  readonly skippedDevices: number
  /** Number of extended attributes skipped by policy or for lack of filesystem support. */
  readonly skippedXattrs: number
  /**
   * Number of whiteouts kept as files (`.wh.NAME` and `.wh..wh..opq`) because the system did not
   * allow overlayfs whiteouts. A layer that has any must be copied instead of mounted
   * (`layer-copy.ts`).
   */
  readonly plainMarks: number
  /**
   * Directories that contain files but have no entry in the archive, as byte strings. In an image,
   * they keep the owner and mode from the lower layers.
   */
  readonly impliedDirectories: readonly string[]
  /**
   * Size of the layer's tar, if it was successfully reassembled from the files and the index. That
   * is impossible if the archive overwrites its own files.
   */
  readonly tarBytes?: number
}

export type UnpackReport =
  | { readonly type: 'done'; readonly summary: UnpackSummary }
  | { readonly type: 'failed'; readonly code: ErrorCode; readonly message: string }
