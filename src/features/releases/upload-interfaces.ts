import type { Digest } from '../../image/oci/digest.ts'

/** Receives the executables of a release. Implemented by `features/releases/uploads.ts`. */
export interface ExecutableUploads {
  /** Whether this node runs or stores the executable. */
  has(digest: Digest): boolean
  /** Fetches an earlier executable from a node that has it, so that its chunks can be reused. */
  fetchBase(digest: Digest, signal: AbortSignal): Promise<void>
  /** Returns the bitmap of the chunks that this node has, or undefined if it has the executable. */
  begin(digest: Digest, encodedIndex: Uint8Array): Promise<Uint8Array | undefined>
  finish(digest: Digest, frames: AsyncIterable<Uint8Array>): Promise<void>
}

/** The response to an executable's index. */
export interface UploadJson {
  /** A bitmap of the chunks that need not be sent, in base64. Null if nothing has to be sent. */
  readonly Held: string | null
}
