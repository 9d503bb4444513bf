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
import { isAtOrBelow, readMountTable } from '../../host/mount-table.ts'
import { runToExit } from '../../host/run-command.ts'
import { isMapped, type IdMapping } from '../shared/id-mapping.ts'
import type { TaskMount } from '../shared/mounts.ts'
import type { OciSpec } from './spec.ts'

/** The versions of crun before 1.4, and of runc before 1.1. */
const LACKS_RRO = /^(?:crun version (?:0|1\.[0-3])|runc version (?:0|1\.0))\b/
const LACKS_REMAPPED_RBIND = /^crun version 1\.[4-8]\b/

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
  return [{ ...mount, options }, ...(await submountsOf(mount))]
}

async function submountsOf(mount: TaskMount): Promise<TaskMount[]> {
  if (!mount.options.includes('rbind') || mount.subpath !== undefined) return []
  // Without `rro`, the option `ro` applies only to the top mount.
  const omitted = mount.options.includes('rro') ? 'rro' : 'ro'
  const options = mount.options.filter((option) => option !== omitted)
  const source = await realpath(mount.source)
  // Of several mounts at one point, the last is the visible one.
  const points = new Map((await readMountTable()).map((entry) => [entry.point, entry.options]))
  const below = [...points].filter(([point]) => point !== source && isAtOrBelow(point, source))
  // A later mount may hide a mount point. The check must not block, because a server may be down.
  const checks = await Promise.allSettled(below.map(([point]) => access(point)))
  return below
    .filter((_, index) => checks[index]?.status === 'fulfilled')
    .toSorted(([a], [b]) => a.length - b.length)
    .map(([point, own]) => ({
      ...mount,
      source: point,
      destination: join(mount.destination, relative(source, point)),
      options: [...options, ...own.filter((option) => KEPT_OPTIONS.has(option))],
    }))
}

/** The runtime acts as the container's root, and fails on a mount point that it cannot reach. */
async function reachableSubmounts(mount: TaskMount, mapping: IdMapping): Promise<TaskMount[]> {
  const canEnter = async (directory: string): Promise<boolean> => {
    const stats = await stat(directory)
    const isOpen = (stats.mode & 0o001) !== 0 || isMapped(stats, mapping)
    const isTop = isAtOrBelow(mount.source, directory)
    return isOpen && (isTop || (await canEnter(dirname(directory))))
  }
  const submounts = await submountsOf(mount)
  const checks = await Promise.all(submounts.map(({ source }) => canEnter(dirname(source))))
  return submounts.filter((_, index) => checks[index])
}
