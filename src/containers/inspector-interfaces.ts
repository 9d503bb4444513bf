/** The details and sizes of containers. Implemented by `containers/container-inspector.ts`. */
import type { LimitKind } from '../runtime/standalone-container.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import type { NodeContainer } from './interfaces.ts'
import type { TaskPaths, TaskStorage } from '../runtime/task-runs.ts'

interface HealthResult {
  readonly startedAt: string
  readonly endedAt: string
  /** Undefined if the check was killed or could not be run. */
  readonly exitCode?: number | undefined
  readonly output: string
}

/** The facts about a container that only its node knows. */
export interface ContainerDetails {
  /** The settings of a task's container, decrypted and with their templates expanded. */
  readonly settings?:
    | {
        readonly hostname: string
        readonly env: readonly string[]
        readonly mounts: readonly MountSpec[]
      }
    | undefined
  readonly startedAt?: string | undefined
  readonly isOutOfMemory?: boolean | undefined
  /** The latest results of the health check, oldest first. */
  readonly health?:
    | { readonly failingStreak: number; readonly results: readonly HealthResult[] }
    | undefined
  readonly paths?: Partial<TaskPaths>
  readonly storage?: TaskStorage
  readonly security?:
    | {
        readonly appArmorProfile?: string | undefined
        readonly labels?:
          | { readonly process?: string | undefined; readonly files: string }
          | undefined
        readonly maskedPaths: readonly string[]
        readonly readonlyPaths: readonly string[]
      }
    | undefined
  /** The name of the container's runtime, such as `crun`. */
  readonly runtime?: string | undefined
  /** Whether this node can give containers their own cgroup namespace. */
  readonly hasCgroupNamespaces?: boolean
  /** The limits that this node can enforce. */
  readonly enforcedLimits?: ReadonlySet<LimitKind>
  /** IDs of the exec sessions that have not finished. */
  readonly execIds?: readonly string[]
  /** Path of the network namespace of a running container. */
  readonly networkNamespace?: string | undefined
}

export interface ContainerInspector {
  details(container: NodeContainer): Promise<ContainerDetails>
  /** Registers the exec sessions of an API server, as a function that lists the unfinished ones. */
  addExecSource(source: (containerId: string) => readonly string[]): void
  /** Returns the container's mounts, with templates expanded and default propagation filled in. */
  mounts(container: NodeContainer): readonly MountSpec[]
  /** Returns the MAC address of a task's interface on a network, if it has its own. */
  macAddress(
    task: NodeContainer['task'],
    network: { readonly driver: string; readonly addresses: readonly string[] },
  ): string | undefined
  /**
   * Measures the files that the container has written. If its root is a copy of the image, that is
   * all of its files, and `includesImage` is true.
   */
  size(
    container: NodeContainer,
    signal: AbortSignal,
  ): Promise<{ readonly sizeBytes: number; readonly includesImage: boolean }>
}
