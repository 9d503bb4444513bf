/**
 * A node's images as the clients of a registry see them: blobs, manifests, uploads. `api/registry/`
 * speaks HTTP; `image-endpoint.ts` implements this.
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
  /** `shop/app:1`, or `shop/app@sha256:…` for an image without a name. */
  readonly reference: string
  readonly asker: Requester
}

/** Blobs on their way here. An upload that breaks off can go on where it ended. */
export interface EndpointUploads {
  /** Resolves to the new upload's id. @throws RESOURCE_EXHAUSTED, STORAGE_FULL */
  begin(): Promise<string>
  /** Bytes that have arrived; undefined: there is no such upload. */
  sizeOf(id: string): number | undefined
  /**
   * Adds bytes at the end, which is at `offset` unless that is absent; resolves to the size.
   * @throws NOT_FOUND, OUT_OF_SEQUENCE, STORAGE_FULL, and what `chunks` throws
   */
  append(id: string, chunks: AsyncIterable<Uint8Array>, offset?: number): Promise<number>
  /** The blob is whole. @throws NOT_FOUND, OUT_OF_SEQUENCE, INVALID_ARGUMENT (another digest) */
  finish(id: string, digest: string): Promise<void>
  /** Returns false if there is no such upload. */
  cancel(id: string): Promise<boolean>
}

/** What a registry's clients do with the images of a node. */
export interface EndpointImages {
  readonly uploads: EndpointUploads
  /** Bytes of a blob; undefined: it is not here. */
  sizeOf(digest: string): number | undefined
  /** A blob from `offset` on. @throws NOT_FOUND */
  read(digest: string, offset: number): AsyncIterable<Uint8Array>
  /**
   * The index or manifest of `shop/app:1` or `shop/app@sha256:…`. An image that is not here is
   * fetched first, unless `isLocal`. Undefined: there is none.
   * @throws UNAVAILABLE, PERMISSION_DENIED, STORAGE_FULL …
   */
  manifest(
    reference: string,
    options: { readonly signal: AbortSignal; readonly isLocal: boolean },
  ): Promise<ServedManifest | undefined>
  /**
   * Makes an image of this node of blobs that were pushed before, whether the client waits for it
   * or not. Resolves to its digest, and to what the user should know.
   * @throws INVALID_ARGUMENT, NOT_FOUND (a blob is missing), STORAGE_FULL, RESOURCE_EXHAUSTED
   */
  accept(
    manifest: PushedManifest,
  ): Promise<{ readonly digest: string; readonly notes: readonly string[] }>
}
