/** The interface through which the API builds images and manages the build cache. */
import type { Requester } from '../../identity/requester.ts'
import type { ProgressHandler, RegistryCredentials } from '../../image/interfaces.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'

/** Settings for the containers of RUN steps. A number that is 0 means no limit. */
export interface RunSettings {
  readonly network: 'host' | 'none'
  /** Extra lines for `/etc/hosts`, as `host:address`. */
  readonly extraHosts: readonly string[]
  readonly ulimits: NonNullable<ContainerSpec['Ulimits']>
  readonly memoryBytes: number
  /** Memory plus swap, or -1 for unlimited swap. */
  readonly memorySwapBytes: number
  readonly sharedMemoryBytes: number
  readonly cpuShares: number
  readonly cpuPeriodMicroseconds: number
  readonly cpuQuotaMicroseconds: number
  readonly cpusetCpus: string
  readonly cpusetMems: string
}

/** The options of a build. */
export interface BuildOptions {
  /** Path of the Dockerfile in the context. If undefined, the usual names are tried. */
  readonly dockerfile: string | undefined
  readonly tags: readonly string[]
  /** If empty, the image is built for this node. Several platforms make one image index. */
  readonly platforms: readonly string[]
  /** The stage to build. Defaults to the last one. */
  readonly target: string | undefined
  readonly buildArgs: ReadonlyMap<string, string>
  readonly labels: Readonly<Record<string, string>>
  readonly usesCache: boolean
  /** Whether to check registries for newer base images. */
  readonly pulls: boolean
  readonly run: RunSettings
}

export interface RunStep {
  /** Where the step comes from, such as `Dockerfile line 3`. */
  readonly field: string
  /** As written: `--network=none`. */
  readonly flags: readonly string[]
}

interface BaseName {
  readonly field: string
  readonly reference: string
}

/** The swarm's admission rules. Each method returns warnings, or throws PERMISSION_DENIED. */
export interface BuildGate {
  /** Must be called before the image is fetched. */
  admitName(image: BaseName): readonly string[]
  admitImage(
    image: BaseName & {
      readonly digest: string
      readonly credentials: RegistryCredentials | undefined
    },
  ): Promise<readonly string[]>
  admitRunSteps(steps: readonly RunStep[]): readonly string[]
}

export interface BuildRequest extends BuildOptions {
  readonly gate?: BuildGate | undefined
  /** A tar archive, which may be compressed. */
  readonly context: AsyncIterable<Uint8Array>
  /** Credentials for base images, by registry address. */
  readonly credentials: ReadonlyMap<string, RegistryCredentials>
  readonly requester: Requester
  readonly signal: AbortSignal
  /** Receives the build log. It is not called until the whole context has been read. */
  readonly onOutput: (text: string) => void
  /** Receives the progress of base image pulls. */
  readonly onPull: ProgressHandler
}

export interface BuiltImage {
  /** Docker's image ID. For a multi-platform image, it is the ID that this node lists. */
  readonly id: string
  /** The image's names, in the short form that Docker prints. */
  readonly tags: readonly string[]
  readonly warnings: readonly string[]
}

/** A cached build step, a copy of a base image, or the contents of the cache mounts. */
export interface CacheRecord {
  readonly id: string
  readonly type: 'regular' | 'exec.cachemount'
  readonly description: string
  /** Layers that several records share count towards the oldest one. */
  readonly sizeBytes: number
  readonly createdMs: number
  readonly lastUsedMs: number
  readonly usageCount: number
}

export interface CachePruning {
  readonly matches: (record: CacheRecord) => boolean
  /** Pruning removes the least recently used records first and stops at this size. */
  readonly keepBytes: number
  readonly signal: AbortSignal
}

export interface Builder {
  /**
   * Builds an image and adds it to this node's images.
   * @throws INVALID_ARGUMENT, FAILED_PRECONDITION, RUNTIME_FAILED, STORAGE_FULL, ABORTED …
   */
  build(request: BuildRequest): Promise<BuiltImage>
  cacheRecords(): Promise<readonly CacheRecord[]>
  /** Waits for the running build, then removes records from the cache and returns them. */
  pruneCache(pruning: CachePruning): Promise<readonly CacheRecord[]>
}

export interface BuilderComponents {
  readonly builder: Builder
}
