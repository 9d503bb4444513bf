/**
 * Keeps the submounts of a read-only bind read-only where the option `rro` does not work. It needs
 * mount_setattr(2) from Linux 5.12, and a runtime that is too old ignores it without a word. Each
 * submount then gets a read-only bind of its own.
 */
import { access, realpath } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { isKernelAtLeast } from '../../host/kernel-version.ts'
import { isAtOrBelow, readMountTable } from '../../host/mount-table.ts'
import { runToExit } from '../../host/run-command.ts'
import type { TaskMount } from '../shared/mounts.ts'
import type { OciSpec } from './spec.ts'

/** The versions of crun before 1.4, and of runc before 1.1. */
const LACKS_RRO = /^(?:crun version (?:0|1\.[0-3])|runc version (?:0|1\.0))\b/

/** A remount would clear these options. */
const KEPT_OPTIONS = new Set(['nosuid', 'nodev', 'noexec'])

/** `runtimePath` is omitted if another program chooses the runtime. */
export async function withReadOnlySubmounts(spec: OciSpec, runtimePath?: string): Promise<OciSpec> {
  if (!spec.mounts.some(({ options }) => options.includes('rro'))) return spec
  if (await supportsRro(runtimePath)) return spec
  return { ...spec, mounts: (await Promise.all(spec.mounts.map(bindEachSubmount))).flat() }
}

async function supportsRro(runtimePath: string | undefined): Promise<boolean> {
  if (!isKernelAtLeast(5, 12)) return false
  if (runtimePath === undefined) return true
  return !LACKS_RRO.test((await runToExit([runtimePath, '--version'])).stdout)
}

/** Returns mounts that have the effect of `mount` without using `rro`, parents first. */
export async function bindEachSubmount(mount: TaskMount): Promise<TaskMount[]> {
  if (!mount.options.includes('rro')) return [mount]
  const options = mount.options.filter((option) => option !== 'rro')
  if (!options.includes('rbind') || mount.subpath !== undefined) return [{ ...mount, options }]
  const source = await realpath(mount.source)
  // Of several mounts at one point, the last is the visible one.
  const points = new Map((await readMountTable()).map((entry) => [entry.point, entry.options]))
  const below = [...points].filter(([point]) => point !== source && isAtOrBelow(point, source))
  // A later mount may hide a mount point. The check must not block, because a server may be down.
  const checks = await Promise.allSettled(below.map(([point]) => access(point)))
  const submounts = below
    .filter((_, index) => checks[index]?.status === 'fulfilled')
    .toSorted(([a], [b]) => a.length - b.length)
    .map(([point, own]) => ({
      ...mount,
      source: point,
      destination: join(mount.destination, relative(source, point)),
      options: [...options, ...own.filter((option) => KEPT_OPTIONS.has(option))],
    }))
  return [{ ...mount, options }, ...submounts]
}
