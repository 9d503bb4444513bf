/**
 * Mounts a container's root again with shifted owners. The layers and the upper directory are both
 * idmapped, so all files keep the container's own IDs on disk. Layers thus stay shared, and a
 * stopped container's files do not depend on the mapping.
 */
import { existsSync } from 'node:fs'
import { mkdir, rmdir } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { MOUNT_OPTIONS_BYTES_MAX, type Mounter } from '../../host/mount.ts'
import type { TaskPlan } from '../executor.ts'
import { labelOption, lowerDirectories, overlayOptions } from '../oci/overlay.ts'
import { bindMount } from './kernel-calls.ts'
import type { Staging } from './staging.ts'

export interface RemapContext {
  readonly mounter: Mounter
  readonly staging: Staging
  /** Descriptor of the user namespace for idmapped mounts. */
  readonly idmap: number
  /** SELinux label for all files in the root. */
  readonly label: string | undefined
}

/** Replaces the task's `rootfs`, which must not be in use. @throws UNAVAILABLE, RUNTIME_FAILED */
export async function remapRoot(plan: TaskPlan, context: RemapContext): Promise<void> {
  const { mounter, staging, idmap, label } = context
  const target = join(plan.directory, 'rootfs')
  // Without an upper directory, the root is a copy of the image.
  if (!existsSync(join(plan.directory, 'upper')))
    return bindMount({ source: target, target, idmap })

  const layers: string[] = []
  for (const source of lowerDirectories(plan)) layers.push(await staging.bind({ source, idmap }))
  const directory = await staging.bind({ source: plan.directory, idmap })
  await mounter.unmount(target)
  // Removing the mount point also detaches the old overlay from other mount namespaces.
  await rmdir(target)
  await mkdir(target, { mode: 0o755 })

  const request = { source: 'overlay', target, type: 'overlay' }
  const options = overlayOptions(layers, directory) + labelOption(label)
  if (Buffer.byteLength(options) <= MOUNT_OPTIONS_BYTES_MAX) {
    await mounter.mount({ ...request, options })
  } else {
    const shorten = (path: string): string => relative(staging.path, path)
    const short = overlayOptions(layers.map(shorten), shorten(directory)) + labelOption(label)
    await mounter.mount({ ...request, options: short, cwd: staging.path })
  }
  // The overlay has its own copies of these mounts.
  for (const path of [...layers, directory]) await mounter.unmount(path)
}
