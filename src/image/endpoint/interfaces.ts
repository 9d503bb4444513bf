/**
 * A node's images as registry clients see them: blobs, manifests and uploads. `api/registry/`
 * provides the HTTP layer, and `image-endpoint.ts` implements these interfaces.
 */
import type { Requester } from '../../identity/requester.ts'

/** An index or a manifest, byte for byte. */
export interface ServedManifest {
  readonly digest: string
  readonly mediaType: string
  readonly bytes: Uint8Array
}

/** An index or a manifest that a client has pushed. */
export interface PushedManifest {
  readonly bytes: Uint8Array
  /** `shop/app:1`, or `shop/app@sha256:…` for an untagged image. */
  readonly reference: string
  readonly requester: Requester
}

export interface AcceptedManifest {
  readonly digest: string
  /** Warnings for the user. */
  readonly notes: readonly string[]
  /** For a signature, the digest of the image that it signs. */
  readonly subject?: string | undefined
}

export interface ReadOptions {
  readonly signal: AbortSignal
  /** If true, other nodes are not asked. */
  readonly isLocal: boolean
}

/** Blob uploads. An interrupted upload can be resumed. */
export interface EndpointUploads {
  /**
   * Starts an upload and returns its ID.
   * @throws RESOURCE_EXHAUSTED, STORAGE_FULL
   */
  begin(): Promise<string>
  /** Returns the number of bytes received, or undefined if there is no such upload. */
  sizeOf(id: string): number | undefined
  /**
   * Appends data and returns the new size. If `offset` is given, it must equal the current size.
   * @throws NOT_FOUND, OUT_OF_SEQUENCE, STORAGE_FULL, or any error from `chunks`
   */
  append(id: string, chunks: AsyncIterable<Uint8Array>, offset?: number): Promise<number>
  /**
   * Completes an upload.
   * @throws NOT_FOUND, OUT_OF_SEQUENCE, INVALID_ARGUMENT (digest mismatch)
   */
  finish(id: string, digest: string): Promise<void>
  /** Returns false if there is no such upload. */
  cancel(id: string): Promise<boolean>
}

/** The operations that registry clients perform on a node's images. */
export interface EndpointImages {
  readonly uploads: EndpointUploads
  /** Returns a blob's size in bytes, or undefined if this node does not have it. */
  sizeOf(digest: string): number | undefined
  /**
   * Streams a blob, starting at `offset`.
   * @throws NOT_FOUND
   */
  read(digest: string, offset: number): AsyncIterable<Uint8Array>
  /**
   * Returns the index or manifest of `shop/app:1` or `shop/app@sha256:…`, or undefined if there is
   * none. A missing image is fetched first, unless `isLocal` is set. If the image's compressed
   * layers are gone, the manifest is rewritten, unless `isOriginal` is set.
   * @throws UNAVAILABLE, PERMISSION_DENIED, STORAGE_FULL …
   */
  manifest(
    reference: string,
    options: ReadOptions & { readonly isOriginal?: boolean },
  ): Promise<ServedManifest | undefined>
  /**
   * Returns the index that lists the signature bundles of an image.
   * @throws INVALID_ARGUMENT
   */
  referrers(digest: string, options: ReadOptions): Promise<ServedManifest>
  /**
   * Creates an image or a signature from previously pushed blobs. The operation completes even if
   * the client disconnects.
   * @throws INVALID_ARGUMENT, NOT_FOUND (a blob is missing), STORAGE_FULL, RESOURCE_EXHAUSTED
   */
  accept(manifest: PushedManifest): Promise<AcceptedManifest>
}
