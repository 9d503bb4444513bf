/** Copying volumes between nodes. Any manager can ask for a copy between any two nodes. */
import type { Pair } from '../../store/specs/standby.ts'
import type { VolumeVersion } from '../../store/specs/volume-version.ts'
import type { RefreshStatus } from './methods.ts'

export interface CopyRequest {
  /** All of these volumes are copied as they were at the same moment. */
  readonly volumes: readonly string[]
  readonly fromNodeId: string
  readonly toNodeId: string
  /**
   * What to do with a volume at the destination that is not an unchanged copy of the same or an
   * earlier version of the source: fail, keep it under another name, or replace it.
   */
  readonly existing: 'refuse' | 'keep' | 'replace'
  /** Whether to pause the containers that use the volumes, or to fail if any of them is running. */
  readonly containers: 'pause' | 'stopped'
  /**
   * With stopped containers: afterwards, the source also counts as an unchanged copy, unless it has
   * been used since the snapshot.
   */
  readonly markSource?: boolean
}

export interface CopyProgress {
  readonly phase: 'snapshot' | 'transfer' | 'install'
  readonly doneBytes: number
  /** 0 if it is not known. */
  readonly totalBytes: number
}

export interface CopyResult {
  /** The age of the snapshot when the copy finished. It does not depend on the nodes' clocks. */
  readonly ageMs: number
  readonly sizeBytes: number
  readonly sentBytes: number
  readonly pausedMs: number
  /** Number of device files, which are not copied. */
  readonly skippedFiles: number
  /** The new names of the volumes that were kept at the destination. */
  readonly keptAs: readonly string[]
  /** The version that was installed, by name, for each volume that has an identity. */
  readonly versions?: Readonly<Record<string, VolumeVersion>>
}

export interface VolumeCopier {
  /**
   * Makes one attempt. Repeating a request that failed or was aborted resumes its transfer.
   * @throws NOT_FOUND, ALREADY_EXISTS, FAILED_PRECONDITION, UNAVAILABLE, STORAGE_FULL, ABORTED
   */
  copy(
    request: CopyRequest,
    options: {
      readonly signal: AbortSignal
      readonly onProgress?: (progress: CopyProgress) => void
    },
  ): Promise<CopyResult>
  /**
   * Returns, for each volume, whether the node has an unchanged copy, other data or nothing.
   * If `sourceNodeIds` is given, a copy from any other node counts as other data.
   * @throws UNAVAILABLE, ABORTED
   */
  inspect(
    nodeId: string,
    volumes: readonly string[],
    options: { readonly signal: AbortSignal; readonly sourceNodeIds?: readonly string[] },
  ): Promise<readonly ('copy' | 'other' | 'missing')[]>
}

export interface CopierComponents {
  readonly volumeCopier: VolumeCopier
  /** Calls `volume.refresh` on the pair's primary, which may be this node. */
  readonly askPrimary: (
    pair: Pair,
    sinceMs: number | undefined,
    signal: AbortSignal,
  ) => Promise<RefreshStatus>
}
