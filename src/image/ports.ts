/**
 * What the rest of Skein needs of images. The agent asks for an image to be ready on this node;
 * `image/` decides where its bytes come from (loaded here, or fetched from a peer that has them).
 */
import type { Requester } from '../identity/requester.ts'
import type { Digest } from './oci/digest.ts'
import type { ConfigDocument } from './oci/oci-document.ts'

/** An image's HEALTHCHECK in Docker's shape, as it was written; durations in nanoseconds. */
interface ImageHealthcheck {
  readonly Test?: readonly string[]
  readonly Interval?: number
  readonly Timeout?: number
  readonly Retries?: number
  readonly StartPeriod?: number
  readonly StartInterval?: number
}

/** A directory of an image whose owner and mode are not those of its topmost layer. */
export interface DirectoryAttributes {
  /** Without a leading slash; a byte string. */
  readonly path: string
  readonly uid: number
  readonly gid: number
  readonly mode: number
}

/** What a container needs from its image. */
export interface ReadyImage {
  /** Digest of the manifest, `sha256:…`. */
  readonly digest: string
  /** Unpacked layer directories, lowest first; read-only, shared by all containers. */
  readonly layerDirectories: readonly string[]
  /** The layers cannot be mounted by overlayfs, only put together by {@link LayerCopier}. */
  readonly isCopyOnly?: boolean
  /** To be set in the container's root. */
  readonly directories?: readonly DirectoryAttributes[]
  /** The image's own defaults (OCI image config, `config` member). */
  readonly config: {
    readonly entrypoint: readonly string[]
    readonly command: readonly string[]
    readonly env: readonly string[]
    readonly workingDirectory: string
    /** `uid`, `user`, `uid:gid` …; empty = root. */
    readonly user: string
    readonly stopSignal?: string
    readonly labels: Readonly<Record<string, string>>
    readonly volumes: readonly string[]
    readonly exposedPorts: readonly string[]
    readonly healthcheck?: ImageHealthcheck
    /** The image's SHELL, before the line of a health check; absent: `/bin/sh -c`. */
    readonly shell?: readonly string[]
  }
}

/**
 * Copies layers, lowest first, into the empty directory `target`: the files of the image as its
 * container sees them. For places where nothing can be mounted. @throws STORAGE_FULL, ABORTED
 */
export type LayerCopier = (
  layerDirectories: readonly string[],
  target: string,
  signal: AbortSignal,
) => Promise<void>

/** One image in a listing. */
export interface ImageSummary {
  /** Digest of the config: Docker's image id. */
  readonly id: string
  /** Of its index or manifest. */
  readonly digest: string
  /** `web:1`, normalised to the short form that Docker prints. */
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

/** What an image runs on, in OCI's words. */
export interface ImagePlatform {
  readonly os: string
  readonly architecture: string
}

/** What a registry says of an image's index or manifest. */
export interface RemoteDescriptor {
  readonly mediaType: string
  /** Bytes. */
  readonly size: number
}

/** What a reference means. */
export interface ResolvedImage {
  readonly digest: string
  readonly platforms: readonly ImagePlatform[]
  /**
   * Present when the swarm's managers define names and have none like this: then it is what was
   * loaded on the node `nodeId`, or, without one, what this node fetched under that name before.
   */
  readonly origin?: { readonly nodeId?: string }
  /** Present when a registry says it. */
  readonly manifest?: RemoteDescriptor
}

/** An account at a registry. */
export interface RegistryCredentials {
  readonly username: string
  readonly password: string
  /** In place of a password: what `docker login` got for one. */
  readonly identityToken: string
  /** A token that is valid as it is. */
  readonly registryToken: string
  /** The registry they are for, if the client said so: `nas:5000`, `https://nas/v2/`. */
  readonly serverAddress?: string
}

/**
 * What happens on the way from or to a registry, in Docker's words: of a layer if it has an `id`,
 * else of the image.
 */
export interface TransferStep {
  readonly status: string
  readonly id?: string
  /** Bytes. */
  readonly progress?: { readonly current: number; readonly total: number }
  /** The last step of a push: what programs read. */
  readonly pushed?: { readonly tag: string; readonly digest: string; readonly size: number }
}

/** Is told of each step as it happens. */
export type OnStep = (step: TransferStep) => void

/** Whose account registries are shown, and for how long they are asked. */
export interface RegistryOptions {
  readonly signal?: AbortSignal
  readonly credentials?: RegistryCredentials | undefined
}

/** How an image is moved from or to a registry. */
export interface TransferOptions extends RegistryOptions {
  readonly onStep: OnStep
  readonly asker?: Requester
}

/** What people do with registries. Implemented by `image/image-store.ts`. */
export interface RegistryImages {
  /**
   * Brings an image from its registry; on a manager, its name then means this one. Resolves to what
   * the user should know.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, ABORTED
   */
  pull(
    reference: string,
    options: TransferOptions & { readonly platform?: string | undefined },
  ): Promise<readonly string[]>
  /**
   * Sends an image of this node to the registry in its name.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT, ABORTED
   */
  push(reference: string, options: TransferOptions): Promise<void>
  /** Tries an account at a registry. @throws PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT */
  login(address: string, options: RegistryOptions): Promise<void>
}

/** A layer of an image. */
interface ImageLayer {
  /** Of its uncompressed content. */
  readonly diffId: Digest
  /** Of its files. */
  readonly sizeBytes: number
}

/** A step in the making of an image. */
export interface ImageStep {
  readonly createdAt: string
  readonly createdBy: string
  readonly comment: string
  /** Of the layer that it added; 0 without one. */
  readonly sizeBytes: number
}

/** An image with all that it says of itself. */
export interface ImageDetails extends ImageSummary {
  readonly author: string
  readonly comment: string
  /** Defaults for its containers, in Docker's shape. */
  readonly config: NonNullable<ConfigDocument['config']>
  /** Lowest first. */
  readonly layers: readonly ImageLayer[]
  /** Newest first. */
  readonly history: readonly ImageStep[]
}

/** What `prune` removed. */
export interface PrunedImages {
  readonly untagged: readonly string[]
  /** Ids. */
  readonly deleted: readonly string[]
  /** Bytes on disk. */
  readonly freedBytes: number
}

/** What people do with the images of a node. Implemented by `image/image-commands.ts`. */
export interface ImageCommands {
  /** Undefined when this node does not have the image. @throws INVALID_ARGUMENT */
  inspect(reference: string): Promise<ImageDetails | undefined>
  /**
   * An archive of images, that every engine can load. `web` stands for all its tags, an id for the
   * image without its names. Bytes are read as they are asked for.
   * @throws NOT_FOUND, INVALID_ARGUMENT
   */
  save(
    references: readonly string[],
    options?: { readonly platform?: string | undefined },
  ): Promise<AsyncIterable<Uint8Array>>
  /**
   * Makes an image with one layer of the files in a tar (plain, gzip, zstd, xz or bzip2). Resolves
   * to its id, and to what the user should know of its name.
   * @throws INVALID_ARGUMENT, STORAGE_FULL, ABORTED …
   */
  import(
    tar: AsyncIterable<Uint8Array>,
    options: {
      /** Absent: the image has none. */
      readonly name?: string | undefined
      readonly message?: string | undefined
      /** Instructions of a Dockerfile: `CMD ["/bin/app"]`. */
      readonly changes?: readonly string[]
      /** This machine's unless given. */
      readonly platform?: string | undefined
      readonly signal?: AbortSignal
      readonly asker?: Requester
    },
  ): Promise<{ readonly id: string; readonly notes: readonly string[] }>
  /**
   * What it costs each of `nodeIds` to get an image of this node, of which `holders` have a copy.
   * Nothing is fetched but what it takes to compare.
   * @throws NOT_FOUND when the image is not here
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
   * Removes images that nothing needs: those without a name, or all of them.
   * @throws UNAVAILABLE when it cannot be known what services need
   */
  prune(options: {
    readonly isAll: boolean
    readonly isChosen: (image: ImageSummary) => boolean
    /** References that are needed beside those of services. */
    readonly inUse: ReadonlySet<string>
    readonly asker?: Requester
  }): Promise<PrunedImages>
  /**
   * Gives an image of this node another name; on a manager, the name then means this image in the
   * whole swarm. Resolves to what the user should know.
   * @throws NOT_FOUND, INVALID_ARGUMENT, RESOURCE_EXHAUSTED
   */
  tag(reference: string, name: string, asker?: Requester): Promise<readonly string[]>
}

/** What the agent and the API use. Implemented by `image/image-store.ts`. */
export interface Images {
  /**
   * Makes the image ready here: resolves `reference` (`web:1`, `web@sha256:…`, `web:1@sha256:…`, an
   * id or a unique prefix of one), fetches missing blobs from peers or from a registry, checks
   * digests, unpacks layers. Concurrent calls for one image share the work. Idempotent.
   * @throws NOT_FOUND (no node that can be reached has it), PERMISSION_DENIED, UNAVAILABLE,
   *   STORAGE_FULL, INVALID_ARGUMENT
   */
  ensure(reference: string, options?: RegistryOptions): Promise<ReadyImage>
  /** Resolves a reference to a summary if this node has it. */
  find(reference: string): Promise<ImageSummary | undefined>
  /** Asks peers too, and for what they do not know a registry; the content need not be here. */
  resolve(reference: string, options?: RegistryOptions): Promise<ResolvedImage | undefined>
  list(): Promise<ImageSummary[]>
  /**
   * Reads a docker-archive or OCI layout tar (plain, gzip, zstd, xz or bzip2). Yields one line per
   * loaded image, in Docker's words (`Loaded image: web:1`).
   */
  load(
    tar: AsyncIterable<Uint8Array>,
    options?: { readonly signal?: AbortSignal; readonly asker?: Requester },
  ): AsyncIterable<string>
  /**
   * Removes a tag, and the image with its last tag. Returns Docker's `Untagged`/`Deleted` lines.
   */
  remove(
    reference: string,
    options?: {
      readonly force?: boolean
      readonly inUse?: ReadonlySet<string>
      readonly asker?: Requester
    },
  ): Promise<{ readonly untagged: readonly string[]; readonly deleted: readonly string[] }>
}

/** What is known of a link between two nodes. */
export interface ImageLink {
  /** Round trip, milliseconds. */
  readonly rttMs?: number | undefined
  /** The node through which it leads; absent: none. */
  readonly via?: string | undefined
}

/** What it costs a node to get an image. */
export interface ImageCost {
  readonly nodeId: string
  /** That cross its link; absent: unknown. */
  readonly bytes?: number
  /** The node that has the image and the best link to this one. */
  readonly from?: string
  readonly link?: ImageLink
  /** Why something is unknown. */
  readonly problem?: string
}

/** How `image/` reaches other nodes; `daemon/` builds it from the mesh. */
export interface ImagePeers {
  /** Node ids that can be reached now. */
  peers(): readonly string[]
  /** The link to a node; absent: all are alike. */
  linkOf?(nodeId: string): ImageLink
  /** A small question to one peer. */
  request(
    nodeId: string,
    method: string,
    body: unknown,
    options: { readonly signal: AbortSignal },
  ): Promise<unknown>
  /** Bytes from one peer, credit-controlled. */
  download(
    nodeId: string,
    method: string,
    body: unknown,
    options: { readonly signal: AbortSignal },
  ): AsyncIterable<Uint8Array>
  /** Answers what other nodes ask by `request`. */
  handle(method: string, handler: (body: unknown, nodeId: string) => Promise<unknown>): void
  /** Answers what other nodes ask by `download`. */
  handleDownload(
    method: string,
    handler: (body: unknown, nodeId: string) => AsyncIterable<Uint8Array>,
  ): void
}
