/**
 * The container's root: an overlay of the image's read-only layers and a private upper directory.
 * mount(2) takes one page of options. Lists that are longer, or paths with characters that
 * overlayfs gives a meaning (`:`, `,`, `\`), go through short links relative to the task directory.
 */
import { existsSync } from 'node:fs'
import { mkdir, rename, rm, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { isSwarmError } from '../../base/errors.ts'
import type { LayerCopier } from '../../image/ports.ts'
import { giveAttributes } from '../shared/image-directories.ts'
import type { TaskPlan } from '../executor.ts'
import { MOUNT_OPTIONS_BYTES_MAX } from '../../host/mount.ts'
import type { Mounter } from '../../host/mount.ts'
import { relabel } from './security/selinux.ts'

/** How roots are made on this host. */
export interface RootMaker {
  readonly mounter: Mounter
  readonly copyLayers: LayerCopier
  /** Whether overlayfs can be mounted over the data directory's file system. */
  readonly canOverlay: boolean
}

/** A container's root. */
interface WantedRoot {
  readonly plan: TaskPlan
  /** SELinux's, of all files in it. */
  readonly label: string | undefined
}

/** Makes the root of a container: an overlay, or a copy where that cannot be. */
export async function makeRoot(
  { mounter, copyLayers, canOverlay }: RootMaker,
  { plan, label }: WantedRoot,
  signal: AbortSignal,
): Promise<void> {
  const target = join(plan.directory, 'rootfs')
  const isKept = ['upper', 'root'].some((name) => existsSync(join(plan.directory, name)))
  if (canOverlay && plan.image.isCopyOnly !== true) {
    await mountRoot(plan, mounter, label === undefined ? '' : `,context="${label}"`)
  } else if (existsSync(keptCopy(plan.directory))) {
    await rename(keptCopy(plan.directory), target)
  } else {
    const begun = `${target}.new`
    await mkdir(begun, { mode: 0o755 })
    await copyLayers(plan.image.layerDirectories, begun, signal)
    if (label !== undefined) await relabel(label, [begun])
    await rename(begun, target)
  }
  if (!isKept) await giveAttributes(target, plan.image)
}

/** Puts the files of a container that has ended where its next start finds them. */
export async function keepRoot(directory: string): Promise<void> {
  const root = join(directory, 'rootfs')
  // Of an overlay they are in its upper directory, and the root is an empty mount point.
  if (existsSync(root) && !existsSync(join(directory, 'upper'))) {
    await rename(root, keptCopy(directory))
  }
}

function keptCopy(directory: string): string {
  return join(directory, 'root')
}

/**
 * Whether an overlay can have its upper directory in `directory`. overlayfs itself refuses that,
 * and so do some network file systems.
 */
export async function canOverlayIn(directory: string, mounter: Mounter): Promise<boolean> {
  const place = join(directory, 'overlay-probe')
  const target = join(place, 'rootfs')
  try {
    for (const name of ['rootfs', 'upper', 'work', 'empty']) {
      await mkdir(join(place, name), { recursive: true })
    }
    const options = overlayOptions([join(place, 'empty')], place)
    await mounter.mount({ source: 'overlay', target, type: 'overlay', options })
    await mounter.unmount(target)
    return true
  } catch (error) {
    if (isSwarmError(error, 'RUNTIME_FAILED')) return false
    throw error
  } finally {
    await rm(place, { recursive: true, force: true })
  }
}

async function mountRoot(plan: TaskPlan, mounter: Mounter, more: string): Promise<void> {
  const target = join(plan.directory, 'rootfs')
  for (const name of ['rootfs', 'upper', 'work', 'empty']) {
    await mkdir(join(plan.directory, name), { recursive: true, mode: 0o755 })
  }
  // overlayfs wants the topmost layer first, and at least one.
  const unpacked = plan.image.layerDirectories.toReversed()
  const layers = unpacked.length > 0 ? unpacked : [join(plan.directory, 'empty')]
  const options = overlayOptions(layers, plan.directory) + more
  if (Buffer.byteLength(options) <= MOUNT_OPTIONS_BYTES_MAX && isPlain(layers, plan.directory)) {
    await mounter.mount({ source: 'overlay', target, type: 'overlay', options })
    return
  }
  await mkdir(join(plan.directory, 'l'))
  const links = await Promise.all(
    layers.map(async (layer, index) => {
      const link = join('l', index.toString(36))
      await symlink(layer, join(plan.directory, link))
      return link
    }),
  )
  const relative = `lowerdir=${links.join(':')},upperdir=upper,workdir=work${more}`
  const request = { source: 'overlay', target: 'rootfs', type: 'overlay', options: relative }
  await mounter.mount({ ...request, cwd: plan.directory })
}

function overlayOptions(layers: readonly string[], directory: string): string {
  const upper = join(directory, 'upper')
  return `lowerdir=${layers.join(':')},upperdir=${upper},workdir=${join(directory, 'work')}`
}

function isPlain(layers: readonly string[], directory: string): boolean {
  return [...layers, directory].every((path) => !/[:,\\]/.test(path))
}
