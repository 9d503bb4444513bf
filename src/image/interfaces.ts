/**
 * The interfaces through which the rest of Skein uses images. The agent requests that an image be
 * made ready on this node, and `image/` decides where the content comes from (a local load, or a
 * peer that has it).
 */
import type { Requester } from '../identity/requester.ts'
import type { Digest } from './oci/digest.ts'
import type { ConfigDocument } from './oci/oci-document.ts'
import type { ShortNameLookup } from './policy-interfaces.ts'
import type { ReadyImage } from './ready-image.ts'
import type { FoundSignatures, SignatureQuery } from './signature-interfaces.ts'
import type { ImageLink } from './peer-interfaces.ts'

export type * from './peer-interfaces.ts'
export type { ImagePullPolicy, ShortNameLookup } from './policy-interfaces.ts'
export type { FoundSignatures, SignatureQuery } from './signature-interfaces.ts'
export type { DirectoryAttributes, LayerCopier, ReadyImage } from './ready-image.ts'

/** One image in a listing. */
export interface ImageSummary {
  /** Digest of the config, which is Docker's image ID. */
  readonly id: string
  /** Digest of the index or manifest. */
  readonly digest: string
  /** The image's names in the short form that Docker prints, such as `web:1`. */
  readonly tags: readonly string[]
  readonly sizeBytes: number
  readonly createdAt: string
  readonly labels: Readonly<Record<string, string>>
  readonly platform: {
    readonly os: string
    readonly architecture: string
    readonly variant?: string
  }
}

/** The platform of an image, using OCI names. */
export interface ImagePlatform {
  readonly os: string
  readonly architecture: string
}

/** A registry's description of an image's index or manifest. */
export interface RemoteDescriptor {
  readonly mediaType: string
  /** Size in bytes. */
  readonly size: number
}

/** The result of resolving a reference. */
export interface ResolvedImage {
  readonly digest: string
  readonly platforms: readonly ImagePlatform[]
  /**
   * Set if the swarm's managers define image names but have no image with this name. If `nodeId` is
   * set, the image is the one loaded on that node. Otherwise it is the image that this node
   * previously fetched under the name.
   */
  readonly origin?: { readonly nodeId?: string }
  /** Set if a registry resolved the reference. */
  readonly manifest?: RemoteDescriptor
  /** The registry that resolved a short name: `Docker Hub` or `the mirror HOST`. */
  readonly source?: string
}

export interface RegistryCredentials {
  readonly username: string
  readonly password: string
  /** A token that a login received in exchange for a password. It replaces the password. */
  readonly identityToken: string
  /** A bearer token that is sent to the registry as is. */
  readonly registryToken: string
  /**
   * The registry that the credentials are for, if the client specified it: `nas:5000`,
   * `https://nas/v2/`.
   */
  readonly serverAddress?: string
}

/**
 * A pull or push progress message in Docker's wording. It describes a layer if it has an `id`, and
 * the whole image otherwise.
 */
export interface TransferProgress {
  readonly status: string
  readonly id?: string
  /** Progress in bytes. */
  readonly progress?: { readonly current: number; readonly total: number }
  /** The machine-readable result, set on the last message of a push. */
  readonly pushed?: { readonly tag: string; readonly digest: string; readonly size: number }
}

/** Receives each progress message. */
export type ProgressHandler = (step: TransferProgress) => void

/** Cancellation and credentials for registry requests. */
export interface RegistryOptions {
  readonly signal?: AbortSignal
  readonly credentials?: RegistryCredentials | undefined
}

/** Options for finding an image that may have to be pulled. */
export interface LookupOptions extends RegistryOptions {
  /** By default, only mirrors are asked, and only if the repository is not local to the swarm. */
  readonly lookup?: ShortNameLookup | undefined
  /** Whether the caller retries on its own. If so, a registry that refuses is asked less often. */
  readonly isRepeated?: boolean
  /** Whether `resolve` gives up, instead of asking a registry, if no node has the image. */
  readonly needsHolder?: boolean
  /** Whether `ensure` selects an index's WebAssembly variant instead of this node's platform. */
  readonly wantsWasm?: boolean
}

/** Options for a pull or push. */
export interface TransferOptions extends RegistryOptions {
  readonly onStep: ProgressHandler
  readonly requester?: Requester
}

/** Registry operations. Implemented by `image/image-store.ts`. */
export interface RegistryImages {
  /**
   * Pulls an image from its registry and returns warnings for the user. On a manager, the name then
   * refers to this image throughout the swarm.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, ABORTED
   */
  pull(
    reference: string,
    options: TransferOptions & { readonly platform?: string | undefined },
  ): Promise<readonly string[]>
  /** Pushes a local image to the registry that its name specifies. */
  push(reference: string, options: TransferOptions): Promise<void>
  /**
   * Verifies credentials with a registry. Returns the identity token that replaces the password, or
   * an empty string if the registry issues none.
   * @throws PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT
   */
  login(address: string, options: RegistryOptions): Promise<string>
}

interface ImageLayer {
  /** Digest of the uncompressed tar. */
  readonly diffId: Digest
  /** Total size of the layer's files. */
  readonly sizeBytes: number
  /** The directory with the layer's files. Undefined until the layer is unpacked. */
  readonly directory?: string | undefined
}

/** An entry in an image's build history. */
export interface ImageHistoryEntry {
  readonly createdAt: string
  readonly createdBy: string
  readonly comment: string
  /** Size of the layer that the step added, or 0 if it added none. */
  readonly sizeBytes: number
}

/** Defaults for an image's containers, in Docker's format. */
export type ImageSettings = NonNullable<ConfigDocument['config']>

/** The full metadata of an image. */
export interface ImageDetails extends ImageSummary {
  readonly author: string
  readonly comment: string
  /** The version of Docker that built the image, if it recorded one. */
  readonly dockerVersion?: string | undefined
  /** When the image last got one of its names on this node, if that is known. */
  readonly taggedAt?: string | undefined
  readonly config: ImageSettings
  /** The image's layers, lowest first. */
  readonly layers: readonly ImageLayer[]
  /** The build history, newest first. */
  readonly history: readonly ImageHistoryEntry[]
  /** If the image was looked up by ID, its other manifests, which have their own names. */
  readonly aliases?: readonly ImageSummary[]
}

/** The result of `prune`. */
export interface PrunedImages {
  readonly untagged: readonly string[]
  /** IDs of the deleted images. */
  readonly deleted: readonly string[]
  /** Disk space reclaimed. */
  readonly freedBytes: number
}

/** Operations on a node's images. Implemented by `image/image-commands.ts`. */
export interface ImageCommands {
  /**
   * Returns undefined if this node does not have the image.
   * @throws INVALID_ARGUMENT
   */
  inspect(reference: string): Promise<ImageDetails | undefined>
  /** Returns the IDs of the images that the swarm requires, or undefined if those are unknown. */
  requiredIds(): Promise<ReadonlySet<string> | undefined>
  /**
   * Returns an archive that any container engine can load. A name without a tag, such as `web`,
   * selects all tags of that repository; an ID selects the image but none of its names. Content is
   * read lazily as the stream is consumed.
   * @throws NOT_FOUND, INVALID_ARGUMENT
   */
  save(
    references: readonly string[],
    options?: { readonly platform?: string | undefined },
  ): Promise<AsyncIterable<Uint8Array>>
  /**
   * Creates a single-layer image from the files in a tar (plain, gzip, zstd, xz or bzip2). Returns
   * the image ID and warnings about its name.
   * @throws INVALID_ARGUMENT, STORAGE_FULL, ABORTED …
   */
  import(
    tar: AsyncIterable<Uint8Array>,
    options: {
      /** If undefined, the image is untagged. */
      readonly name?: string | undefined
      readonly message?: string | undefined
      /** Dockerfile instructions, such as `CMD ["/bin/app"]`. */
      readonly changes?: readonly string[]
      /** Defaults to this machine's platform. */
      readonly platform?: string | undefined
      readonly signal?: AbortSignal
      readonly requester?: Requester
    },
  ): Promise<{ readonly id: string; readonly notes: readonly string[] }>
  /**
   * Creates an image that consists of the local image `base` and the layer `tar`. Returns the image
   * ID and warnings about its name.
   * @throws NOT_FOUND, INVALID_ARGUMENT, STORAGE_FULL, ABORTED …
   */
  commit(
    tar: AsyncIterable<Uint8Array>,
    options: {
      readonly base: string
      /** If undefined, the image is untagged. */
      readonly name: string | undefined
      readonly message: string
      readonly author: string
      /** Settings to add to those of `base`, in order. */
      readonly settings: readonly ImageSettings[]
      /** Dockerfile instructions, which are applied last. */
      readonly changes: readonly string[]
      readonly signal: AbortSignal
      readonly requester: Requester
    },
  ): Promise<{ readonly id: string; readonly notes: readonly string[] }>
  /**
   * Estimates how many bytes it would take to transfer a local image to each of `nodeIds`.
   * `holders` are the nodes that have a copy. Only the data needed for the estimate is fetched.
   * @throws NOT_FOUND if this node does not have the image
   */
  costs(
    reference: string,
    options: {
      readonly nodeIds: readonly string[]
      readonly holders: readonly string[]
      readonly signal: AbortSignal
    },
  ): Promise<readonly ImageCost[]>
  /**
   * Removes unused images: only the untagged ones, or all of them with `isAll`.
   * @throws UNAVAILABLE if the images that services need cannot be determined
   */
  prune(options: {
    readonly isAll: boolean
    readonly matchesFilters: (image: ImageSummary) => boolean
    /**
     * Calls `work` with the references to keep in addition to those that services use. No container
     * is created while it runs.
     */
    readonly withImagesInUse: <T>(work: (inUse: ReadonlySet<string>) => Promise<T>) => Promise<T>
    /** Outside a swarm there are no services, so only the images of containers are kept. */
    readonly isInSwarm: boolean
    readonly requester?: Requester
  }): Promise<PrunedImages>
  /**
   * Adds a name to a local image and returns warnings for the user. On a manager, the name then
   * refers to this image throughout the swarm.
   * @throws NOT_FOUND, INVALID_ARGUMENT, RESOURCE_EXHAUSTED
   */
  tag(reference: string, name: string, requester?: Requester): Promise<readonly string[]>
}

/** The progress of an image that a node is fetching. */
export interface ImageFetch {
  readonly doneBytes: number
  /** Size of the layers that the node lacked. */
  readonly totalBytes: number
  /** The nodes that are sending the image. */
  readonly nodeIds: readonly string[]
  /** Set if the image is being pulled from this registry. */
  readonly registry: string | undefined
}

/** Reports progress by reference. Images that are not being fetched are left out. */
export interface ImageFetches {
  /** Reports every fetch on this node. Its sizes are zero until the manifest has arrived. */
  all(): ReadonlyMap<string, ImageFetch>
  local(references: readonly string[]): ReadonlyMap<string, ImageFetch>
  /** Asks another node. The result is empty if it does not answer in time, by default 1.5 s. */
  remote(
    nodeId: string,
    references: readonly string[],
    timeoutMs?: number,
  ): Promise<ReadonlyMap<string, ImageFetch>>
}

/** The image operations that the agent and the API use. Implemented by `image/image-store.ts`. */
export interface Images {
  /** Undefined if the store has no peers. */
  readonly fetches?: ImageFetches | undefined
  /**
   * Makes an image ready on this node. It resolves `reference` (`web:1`, `web@sha256:…`,
   * `web:1@sha256:…`, an ID or a unique ID prefix), fetches missing blobs from peers or a registry,
   * verifies digests and unpacks layers. The call is idempotent, and concurrent calls for one image
   * share the work.
   * @throws NOT_FOUND (no reachable node has it), PERMISSION_DENIED, UNAVAILABLE,
   *   STORAGE_FULL, INVALID_ARGUMENT
   */
  ensure(reference: string, options?: LookupOptions): Promise<ReadyImage>
  /** Returns a summary of the image that `reference` refers to, if this node has that image. */
  find(reference: string): Promise<ImageSummary | undefined>
  /** Like `find`, but also queries peers and then a registry. The content need not be local. */
  resolve(reference: string, options?: LookupOptions): Promise<ResolvedImage | undefined>
  /** Returns the reason if no reachable node has the image, and none of them can pull it. */
  whyUnobtainable(reference: string, options?: LookupOptions): Promise<string | undefined>
  /** Returns an image's `VOLUME` paths without fetching layers, or undefined if it is unknown. */
  volumes(reference: string, options?: LookupOptions): Promise<readonly string[] | undefined>
  /** Searches this node, its peers and then the image's registry for a trusted signature. */
  signatures(reference: string, options: SignatureQuery & LookupOptions): Promise<FoundSignatures>
  list(): Promise<ImageSummary[]>
  /**
   * Reads a docker-archive or OCI layout tar (plain, gzip, zstd, xz or bzip2). Yields one line per
   * loaded image, in Docker's wording (`Loaded image: web:1`).
   */
  load(
    tar: AsyncIterable<Uint8Array>,
    options?: { readonly signal?: AbortSignal; readonly requester?: Requester },
  ): AsyncIterable<string>
  /**
   * Removes a tag, and deletes the image if that was its last tag. Returns the values for Docker's
   * `Untagged` and `Deleted` lines.
   */
  remove(
    reference: string,
    options?: {
      readonly force?: boolean
      readonly inUse?: ReadonlySet<string>
      readonly requester?: Requester
    },
  ): Promise<{ readonly untagged: readonly string[]; readonly deleted: readonly string[] }>
}

/** The cost of transferring an image to a node. */
export interface ImageCost {
  readonly nodeId: string
  /** Bytes that would cross the node's link; undefined if unknown. */
  readonly bytes?: number
  /** Among the nodes that have the image, the one with the best link to `nodeId`. */
  readonly from?: string
  readonly link?: ImageLink
  /** The reason why the estimate is incomplete. */
  readonly problem?: string
}
