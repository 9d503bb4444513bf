/** An unpacked image, as the executors see it. Other folders import it through `interfaces.ts`. */

/** An image's HEALTHCHECK, unmodified and in Docker's format. Durations are in nanoseconds. */
interface ImageHealthcheck {
  readonly Test?: readonly string[]
  readonly Interval?: number
  readonly Timeout?: number
  readonly Retries?: number
  readonly StartPeriod?: number
  readonly StartInterval?: number
}

/** A directory of an image whose owner and mode differ from those in its topmost layer. */
export interface DirectoryAttributes {
  /** The directory's path as a byte string, without a leading slash. */
  readonly path: string
  readonly uid: number
  readonly gid: number
  readonly mode: number
}

/** An image that is unpacked and ready to run. */
export interface ReadyImage {
  /** Digest of the manifest, `sha256:…`. */
  readonly digest: string
  /** Docker's image ID. Absent for the built-in test images. */
  readonly id?: string
  /** Unpacked layer directories, lowest first. They are read-only and shared by all containers. */
  readonly layerDirectories: readonly string[]
  /** True if overlayfs cannot mount the layers, so {@link LayerCopier} must merge them. */
  readonly isCopyOnly?: boolean
  /** True if the image is for a WebAssembly platform. */
  readonly isWasm?: boolean
  /** Attributes to apply to directories in the container's root filesystem. */
  readonly directories?: readonly DirectoryAttributes[]
  /** The image's default container settings (the `config` field of the OCI image config). */
  readonly config: {
    readonly entrypoint: readonly string[]
    readonly command: readonly string[]
    readonly env: readonly string[]
    readonly workingDirectory: string
    /** For example `uid`, `user` or `uid:gid`. An empty string means root. */
    readonly user: string
    readonly stopSignal?: string
    readonly labels: Readonly<Record<string, string>>
    readonly volumes: readonly string[]
    readonly exposedPorts: readonly string[]
    readonly healthcheck?: ImageHealthcheck
    /** The image's SHELL, which runs health check commands. Defaults to `/bin/sh -c`. */
    readonly shell?: readonly string[]
  }
}

/**
 * Copies layers, lowest first, into the empty directory `target`, producing the filesystem that a
 * container would see. Used where mounting is not possible.
 * @throws STORAGE_FULL, ABORTED
 */
export type LayerCopier = (
  layerDirectories: readonly string[],
  target: string,
  signal: AbortSignal,
) => Promise<void>
