/** Volumes as Docker's clients see them. Source: Docker Engine API 1.50, `Volume`. */
import { LOCAL_DRIVER } from '../../store/specs/local-volume.ts'
import type { NodeVolumes, Volume } from '../../store/specs/local-volume.ts'

/** One volume. */
export function volumeJson({ name, createdAt, mountpoint, labels, options }: Volume): object {
  return {
    CreatedAt: createdAt.replace(/\.\d+/, ''),
    Driver: LOCAL_DRIVER,
    Labels: labels ?? null,
    Mountpoint: mountpoint,
    Name: name,
    Options: options ?? null,
    Scope: 'local',
  }
}

/** Whether its files take room on this node. Those of a volume with options are elsewhere. */
export function hasOwnFiles({ options = {} }: Volume): boolean {
  return Object.keys(options).length === 0
}

/** `Volumes` of `GET /system/df`: each with its size, and how many containers use it. */
export async function volumesUsage(volumes: NodeVolumes): Promise<readonly object[]> {
  const users = await volumes.users()
  const listed: object[] = []
  // One after another: each is a walk through its files.
  for (const volume of (await volumes.list()).filter(hasOwnFiles)) {
    const Size = await volumes.sizeOf(volume)
    const usage = { Size, RefCount: users(volume.name).length }
    listed.push({ ...volumeJson(volume), UsageData: usage })
  }
  return listed
}
