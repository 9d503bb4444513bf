/** Converts volumes to Docker's API format. Source: Docker Engine API 1.50, `Volume`. */
import { LOCAL_DRIVER, type NodeVolumes, type Volume } from '../../store/specs/local-volume.ts'

/** A node-local volume. */
export interface VolumeJson {
  readonly Name: string
  readonly Driver: string
  readonly Scope: string
  readonly Mountpoint: string
  readonly Labels: Readonly<Record<string, string>> | null
  /** `CopyOfNode` and `CopiedAt` are present if the volume is an unchanged copy. */
  readonly Status?: {
    readonly CopyOfNode?: string
    readonly CopiedAt?: string
    readonly ID?: string
    readonly Branch?: string
    readonly Generation?: number
  }
  readonly CreatedAt: string
  readonly Options: Readonly<Record<string, string>> | null
  readonly UsageData?: { readonly Size: number; readonly RefCount: number }
}

export function volumeJson(volume: Volume): VolumeJson {
  const { name, createdAt, mountpoint, labels, options, copy, version } = volume
  const Status = {
    ...(copy && { CopyOfNode: copy.nodeId, CopiedAt: copy.copiedAt }),
    ...(version && {
      ID: version.volumeId,
      Branch: version.branch,
      Generation: version.generation,
    }),
  }
  return {
    CreatedAt: createdAt.replace(/\.\d+/, ''),
    Driver: LOCAL_DRIVER,
    Labels: labels ?? null,
    Mountpoint: mountpoint,
    Name: name,
    Options: options ?? null,
    Scope: 'local',
    ...((copy ?? version) && { Status }),
  }
}

/**
 * Reports whether a volume's files are stored on this node. A volume with driver options stores
 * them elsewhere.
 */
export function isStoredLocally({ options = {} }: Volume): boolean {
  return Object.keys(options).length === 0
}

/**
 * Builds `Volumes` of `GET /system/df`: each volume with its size and number of containers. Clients
 * call a volume without references reclaimable, so one that is held has at least one.
 */
export async function volumesUsage(
  volumes: NodeVolumes,
  isHeld: (volume: Volume) => boolean,
): Promise<readonly VolumeJson[]> {
  const users = await volumes.users()
  const listed: VolumeJson[] = []
  // Measure the volumes one at a time, because each measurement walks all of a volume's files.
  for (const volume of (await volumes.list()).filter(isStoredLocally)) {
    const Size = await volumes.sizeOf(volume)
    const usage = { Size, RefCount: Math.max(users(volume.name).length, Number(isHeld(volume))) }
    listed.push({ ...volumeJson(volume), UsageData: usage })
  }
  return listed
}
