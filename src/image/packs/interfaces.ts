/**
 * A pack holds images as chunks, for nodes that cannot fetch them
 * (docs/internals/features.md#bundles). It consists of a catalogue (`catalogue.ts`) and the frames
 * that it announces (`pack-frames.ts`).
 */
import type { Requester } from '../../identity/requester.ts'
import type { LookupOptions } from '../interfaces.ts'

/** An image whose platforms are all stored on the exporting node. */
export interface PreparedImage {
  readonly reference: string
  /** The digest of the index or manifest. */
  readonly digest: string
  /** The canonical name that an import assigns. An ID or a digest has none. */
  readonly name?: string | undefined
  /** The manifests of the chosen platforms. */
  readonly manifests: readonly string[]
  readonly platforms: readonly string[]
  readonly warnings: readonly string[]
}

/** The result of checking a pack. */
export interface PackPlan {
  readonly images: readonly {
    readonly reference: string
    readonly digest: string
    /** Whether the node already has the image under its name. */
    readonly isCurrent: boolean
  }[]
  /** An estimate of the disk space that the import needs. */
  readonly sizeBytes: number
  /** The chunks that the node needs, as a base64 bitmap for each entry of the catalogue. */
  readonly wanted: readonly string[]
}

export interface PrepareOptions extends LookupOptions {
  readonly platforms: readonly string[]
  readonly signal: AbortSignal
}

export interface ImportOptions {
  /** Describes the bundle that the pack builds on, for error messages. */
  readonly base: string | undefined
  /** The size of the pack's frames. */
  readonly frameBytes: number
  /** Set if a channel has supplied the pack, so that its images may expire. */
  readonly source?: 'channel' | undefined
  /** Receives the names that the pack would assign, and rejects if the caller may not. */
  readonly admitNames?: ((names: readonly string[]) => Promise<void>) | undefined
  readonly signal: AbortSignal
}

type Bytes = AsyncIterable<Uint8Array>

export interface ImagePacks {
  /**
   * Fetches the given platforms of an image, or this node's platform if there are none.
   * @throws NOT_FOUND, UNAVAILABLE, STORAGE_FULL
   */
  prepare(reference: string, options: PrepareOptions): Promise<PreparedImage>
  /** Reads an export request, and returns the pack. @throws NOT_FOUND, INVALID_ARGUMENT */
  export(request: Bytes): Promise<Bytes>
  /**
   * Reads a catalogue, and checks that the pack can be imported. Changes nothing.
   * @throws FAILED_PRECONDITION if content that the pack omits is unavailable, STORAGE_FULL
   */
  check(catalogue: Bytes, options: ImportOptions): Promise<PackPlan>
  /** Stores the images and assigns their names. Returns warnings for the user. */
  import(
    pack: Bytes,
    options: ImportOptions & { readonly requester?: Requester },
  ): Promise<readonly string[]>
}
