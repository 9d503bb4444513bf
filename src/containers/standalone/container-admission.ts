/** Presents standalone containers to the swarm's admission rules. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { ReadyImage } from '../../image/interfaces.ts'
import type { ContainerCandidate } from '../../runtime/standalone-container.ts'
import type { NodeVolumes } from '../../store/specs/local-volume.ts'
import type { ContainerDefinition } from './container-record.ts'

/** Describes an existing container. Its own files, such as /etc/passwd, count as the top layer. */
export function existingCandidate(
  { name, request }: ContainerDefinition,
  image: ReadyImage,
  directory: string,
): ContainerCandidate {
  const own = ['upper', 'root'].map((part) => join(directory, part)).filter(existsSync)
  const layerDirectories = [...image.layerDirectories, ...own]
  return { request: { ...request, name }, image: { ...image, layerDirectories }, isNew: false }
}

/**
 * A container restarts under its restart policy without being admitted again, unless a symbolic
 * link now leads one of its mounts out of the paths that it was admitted for.
 * @throws PERMISSION_DENIED
 */
export async function assertMountsConfined(
  volumes: NodeVolumes,
  { name, request, allowedPaths }: ContainerDefinition,
): Promise<void> {
  const { Mounts: mounts = [] } = request.spec.ContainerSpec
  if (allowedPaths === undefined || mounts.length === 0) return
  const { escapedMounts } = await import('../../policy/admission/node-mounts.ts')
  const { enforce } = await import('../../policy/admission/outcome.ts')
  const workload = { kind: 'container', name } as const
  enforce(workload, await escapedMounts(volumes, allowedPaths, { workload, mounts }))
}
