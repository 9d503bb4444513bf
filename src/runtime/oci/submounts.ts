/**
 * Gives each mount below a recursive bind a bind of its own, where the runtime would silently get
 * it wrong:
 *
 * - The option `rro` keeps submounts read-only, but needs Linux 5.12 and a recent runtime.
 * - Debian 12's crun leaves submounts out in a user namespace. The task would use the directory
 *   that the submount hides, and so the wrong disk.
 */
import { access, realpath, stat } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { isKernelAtLeast } from '../../host/kernel-version.ts'
import { isAtOrBelow, readMountTable, type MountEntry } from '../../host/mount-table.ts'
import { runToExit } from '../../host/run-command.ts'
import { canRootEnter, type IdMapping } from '../shared/id-mapping.ts'
import type { TaskMount } from '../shared/mounts.ts'
import type { OciSpec } from './spec.ts'

/** The versions of crun before 1.4, and of runc before 1.1. */
const LACKS_RRO = /^(?:crun version (?:0|1\.[0-3])|runc version (?:0|1\.0))\b/
const LACKS_REMAPPED_RBIND = /^crun version 1\.[4-8]\b/

const FUSE_TYPE = /^fuse(?:blk)?\b/

/** A remount would clear these options. */
const KEPT_OPTIONS = new Set(['ro', 'nosuid', 'nodev', 'noexec'])

interface Options {
  /** Omitted if another program chooses the runtime. */
  readonly runtimePath?: string
  readonly idMapping?: IdMapping | undefined
}

export async function withSubmounts(spec: OciSpec, options: Options = {}): Promise<OciSpec> {
  const { runtimePath, idMapping } = options
  const hasRro = spec.mounts.some((mount) => mount.options.includes('rro'))
  if (!hasRro && idMapping === undefined) return spec
  const version = runtimePath ? (await runToExit([runtimePath, '--version'])).stdout : ''
  const expand = async (mount: TaskMount): Promise<TaskMount[]> => {
    if (!isKernelAtLeast(5, 12) || LACKS_RRO.test(version)) return await bindEachSubmount(mount)
    if (idMapping === undefined || !LACKS_REMAPPED_RBIND.test(version)) return [mount]
    return [mount, ...(await reachableSubmounts(mount, idMapping))]
  }
  return { ...spec, mounts: (await Promise.all(spec.mounts.map(expand))).flat() }
}

/** Returns mounts that have the effect of `mount` without using `rro`, parents first. */
export async function bindEachSubmount(mount: TaskMount): Promise<TaskMount[]> {
  if (!mount.options.includes('rro')) return [mount]
  const options = mount.options.filter((option) => option !== 'rro')
  return [{ ...mount, options }, ...(await submountsOf(mount, isTopmost))]
}

/** Returns a bind for each submount that `isUsable` accepts without throwing, parents first. */
async function submountsOf(
  mount: TaskMount,
  isUsable: (entry: MountEntry, later: readonly MountEntry[]) => Promise<boolean>,
): Promise<TaskMount[]> {
  if (!mount.options.includes('rbind') || mount.subpath !== undefined) return []
  // Without `rro`, the option `ro` applies only to the top mount.
  const omitted = mount.options.includes('rro') ? 'rro' : 'ro'
  const options = mount.options.filter((option) => option !== omitted)
  const source = await realpath(mount.source)
  const below = (await readMountTable()).filter(
    ({ point }) => point !== source && isAtOrBelow(point, source),
  )
  // A mount point may be hidden or gone. The checks must not block, because a server may be down.
  const checks = await Promise.allSettled(
    below.map((entry, index) => isUsable(entry, below.slice(index + 1))),
  )
  const verdicts = checks.map((check) => check.status === 'fulfilled' && check.value)
  return below
    .filter((_, index) => verdicts[index])
    .toSorted((a, b) => a.point.length - b.point.length)
    .map(({ point, options: own }) => ({
      ...mount,
      source: point,
      destination: join(mount.destination, relative(source, point)),
      options: [...options, ...own.filter((option) => KEPT_OPTIONS.has(option))],
    }))
}

/** Of several mounts at one point, the last is the visible one. @throws if the point is missing */
async function isTopmost({ point }: MountEntry, later: readonly MountEntry[]): Promise<boolean> {
  await access(point)
  return later.every((entry) => entry.point !== point)
}

/** The runtime acts as the container's root, and fails on a mount that this user cannot reach. */
function reachableSubmounts(mount: TaskMount, mapping: IdMapping): Promise<TaskMount[]> {
  const canReach = async (path: string): Promise<boolean> =>
    isAtOrBelow(mount.source, path) ||
    ((await canReach(dirname(path))) && canRootEnter(await stat(dirname(path)), mapping))
  return submountsOf(mount, async ({ point, fileSystem, fileSystemOptions }, later) => {
    // The source is a fresh copy of the host's tree, so a mount follows those that it covers.
    const isCovered = later.some((entry) => isAtOrBelow(point, entry.point))
    const isPrivate = FUSE_TYPE.test(fileSystem) && !fileSystemOptions.includes('allow_other')
    if (isCovered || isPrivate || !(await canReach(point))) return false
    await access(point)
    return true
  })
}
