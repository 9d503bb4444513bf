/**
 * Builds a container's root file system: an overlay of the image's read-only layers and a private
 * upper directory. The options of mount(2) must fit in one memory page. If the layer list is too
 * long for that, or a path contains characters that are special to overlayfs (`:`, `,`, `\`), the
 * layers are referenced through short symlinks relative to the task directory.
 */
import { existsSync } from 'node:fs'
import { mkdir, rename, statfs, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { isSwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { LayerCopier } from '../../image/interfaces.ts'
import { applyDirectoryAttributes } from '../shared/image-directories.ts'
import type { TaskPlan } from '../executor.ts'
import { MOUNT_OPTIONS_BYTES_MAX, type Mounter } from '../../host/mount.ts'
import { relabel } from './security/selinux.ts'
import { isDiskFull } from '../../host/disk-space.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** `f_type` of overlayfs, NFS and FUSE (statfs(2)). */
const NO_UPPER_TYPES: ReadonlySet<number> = new Set([0x79_4c_76_30, 0x69_69, 0x65_73_55_46])

/** Dependencies for building root file systems on this host. */
export interface RootComponents {
  readonly mounter: Mounter
  readonly copyLayers: LayerCopier
  /** Whether overlayfs can be mounted over the data directory's file system. */
  readonly canOverlay: () => Promise<boolean>
}

interface RootRequest {
  readonly plan: TaskPlan
  /** SELinux label for all files in the root. */
  readonly label: string | undefined
}

/** Creates a container's root as an overlay, or as a copy if an overlay is not possible. */
export async function createRoot(
  { mounter, copyLayers, canOverlay }: RootComponents,
  { plan, label }: RootRequest,
  signal: AbortSignal,
): Promise<void> {
  const target = join(plan.directory, 'rootfs')
  const hasSavedRoot = ['upper', 'root'].some((name) => existsSync(join(plan.directory, name)))
  // A saved copy holds the container's files, even if an overlay has since become possible.
  if (existsSync(savedRootPath(plan.directory)) && !existsSync(join(plan.directory, 'upper'))) {
    await rename(savedRootPath(plan.directory), target)
  } else if (plan.image.isCopyOnly !== true && (await canOverlay())) {
    await mountRoot(plan, mounter, labelOption(label))
  } else {
    const staging = `${target}.new`
    await mkdir(staging, { mode: 0o755 })
    await copyLayers(plan.image.layerDirectories, staging, signal)
    if (label !== undefined) await relabel(label, [staging])
    await rename(staging, target)
  }
  if (!hasSavedRoot) await applyDirectoryAttributes(target, plan.image)
}

/** Preserves the files of an exited container for its next start. */
export async function saveRoot(directory: string): Promise<void> {
  const root = join(directory, 'rootfs')
  // An overlay needs no saving: its files stay in the upper directory, and its root is just an
  // empty mount point.
  if (existsSync(root) && !existsSync(join(directory, 'upper'))) {
    await rename(root, savedRootPath(directory))
  }
}

function savedRootPath(directory: string): string {
  return join(directory, 'root')
}

/** Returns a {@link canOverlayIn} that remembers the result of a trial, but never a guess. */
export function cachedOverlayCheck(directory: string, mounter: Mounter): () => Promise<boolean> {
  const trial = new Lazy(() => tryOverlay(directory, mounter))
  return async () =>
    (await trial.peek()) ?? (isDiskFull(directory) ? guessOverlay(directory) : trial.get())
}

/**
 * Whether an overlay can have its upper directory in `directory`. This is not possible on overlayfs
 * itself or on some network file systems.
 */
export function canOverlayIn(directory: string, mounter: Mounter): Promise<boolean> {
  return cachedOverlayCheck(directory, mounter)()
}

/** A full disk has no space for a trial. */
async function guessOverlay(directory: string): Promise<boolean> {
  return !NO_UPPER_TYPES.has((await statfs(directory)).type)
}

async function tryOverlay(directory: string, mounter: Mounter): Promise<boolean> {
  const probeDirectory = join(directory, 'overlay-probe')
  const target = join(probeDirectory, 'rootfs')
  try {
    for (const name of ['rootfs', 'upper', 'work', 'empty']) {
      await mkdir(join(probeDirectory, name), { recursive: true })
    }
    const options = overlayOptions([join(probeDirectory, 'empty')], probeDirectory)
    await mounter.mount({ source: 'overlay', target, type: 'overlay', options })
    await mounter.unmount(target)
    return true
  } catch (error) {
    if (isSwarmError(error, 'RUNTIME_FAILED')) return false
    throw error
  } finally {
    await removeTree(probeDirectory)
  }
}

async function mountRoot(plan: TaskPlan, mounter: Mounter, extraOptions: string): Promise<void> {
  const target = join(plan.directory, 'rootfs')
  for (const name of ['rootfs', 'upper', 'work', 'empty']) {
    await mkdir(join(plan.directory, name), { recursive: true, mode: 0o755 })
  }
  const layers = lowerDirectories(plan)
  const options = overlayOptions(layers, plan.directory) + extraOptions
  if (
    Buffer.byteLength(options) <= MOUNT_OPTIONS_BYTES_MAX &&
    hasNoSeparators(layers, plan.directory)
  ) {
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
  const relative = `lowerdir=${links.join(':')},upperdir=upper,workdir=work${extraOptions}`
  const request = { source: 'overlay', target: 'rootfs', type: 'overlay', options: relative }
  await mounter.mount({ ...request, cwd: plan.directory })
}

/** overlayfs requires at least one lower layer, listed topmost first. */
export function lowerDirectories({ image, directory }: TaskPlan): readonly string[] {
  const unpacked = image.layerDirectories.toReversed()
  return unpacked.length > 0 ? unpacked : [join(directory, 'empty')]
}

export function labelOption(label: string | undefined): string {
  return label === undefined ? '' : `,context="${label}"`
}

export function overlayOptions(layers: readonly string[], directory: string): string {
  const upper = join(directory, 'upper')
  return `lowerdir=${layers.join(':')},upperdir=${upper},workdir=${join(directory, 'work')}`
}

function hasNoSeparators(layers: readonly string[], directory: string): boolean {
  return [...layers, directory].every((path) => !/[:,\\]/.test(path))
}
