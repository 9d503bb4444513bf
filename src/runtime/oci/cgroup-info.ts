/**
 * Detects the host's cgroup layout, and the limits that its kernel can enforce. Source: the
 * kernel's `admin-guide/cgroup-v1/` and `admin-guide/cgroup-v2.rst`.
 */
import { existsSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { LimitKind } from '../standalone-container.ts'

export interface CgroupInfo {
  /** `hybrid` is version 1 with an extra, mostly empty, version 2 tree. */
  readonly mode: 'v1' | 'v2' | 'hybrid' | 'none'
  /** Many ARM boards boot without the memory controller, and version 2 dropped some settings. */
  readonly limits: ReadonlySet<LimitKind>
  /** Whether cgroups are mounted read-only, as they are inside a container. */
  readonly isReadOnly: boolean
  /** The controllers that the kernel command line disables. */
  readonly disabled?: readonly string[]
}

/** Files at the root of the version 1 tree, and the limit that each one shows to be available. */
const V1_FILES: Readonly<Record<string, LimitKind>> = {
  'memory/memory.limit_in_bytes': 'memory',
  'memory/memory.memsw.limit_in_bytes': 'swap',
  'memory/memory.swappiness': 'swappiness',
  'memory/memory.oom_control': 'oomKiller',
  'cpu/cpu.shares': 'cpuShares',
  'cpu/cpu.cfs_quota_us': 'cpuQuota',
  'cpuset/tasks': 'cpuset',
  'pids/tasks': 'pids',
  'blkio/blkio.weight': 'ioWeight',
  // The root group has the BFQ scheduler's statistics, but no weight.
  'blkio/blkio.bfq.io_serviced': 'ioWeight',
  'blkio/blkio.throttle.read_bps_device': 'ioRate',
}

/** The limits that each version 2 controller may have, with the files that provide them. */
const V2_CONTROLLERS: Readonly<Record<string, Partial<Record<LimitKind, readonly string[]>>>> = {
  memory: { memory: ['memory.max'], swap: ['memory.swap.max'] },
  cpu: { cpuShares: ['cpu.weight'], cpuQuota: ['cpu.max'] },
  cpuset: { cpuset: ['cpuset.cpus'] },
  pids: { pids: ['pids.max'] },
  io: { ioWeight: ['io.weight', 'io.bfq.weight'], ioRate: ['io.max'] },
}

/** Detects how cgroups are mounted under `root`. */
export function readCgroupInfo(
  mounts: string = readFileSync('/proc/self/mounts', 'utf8'),
  root = '/sys/fs/cgroup',
  commandLine: string = readFileSync('/proc/cmdline', 'utf8'),
): CgroupInfo {
  const options = [...commandLine.matchAll(/(?:^|\s)cgroup_disable=(\S+)/g)]
  const disabled = options.flatMap(([, names = '']) => names.split(','))
  return { ...readLayout(mounts, root), disabled }
}

function readLayout(mounts: string, root: string): CgroupInfo {
  const rows = mounts.split('\n').map((line) => line.split(' '))
  const unified = rows.some((row) => row[1] === root && row[2] === 'cgroup2')
  const legacy = rows.some((row) => row[2] === 'cgroup' && row[1]?.startsWith(`${root}/`) === true)
  const isReadOnly = rows
    .filter((row) => row[2] === 'cgroup' || row[2] === 'cgroup2')
    .some((row) => row[3]?.split(',').includes('ro') === true)
  if (unified) return { mode: 'v2', limits: new Set(findV2Limits(root)), isReadOnly }
  if (!legacy) return { mode: 'none', limits: new Set(), isReadOnly }
  const hasUnifiedTree = rows.some((row) => row[1] === `${root}/unified` && row[2] === 'cgroup2')
  const found = Object.entries(V1_FILES).filter(([path]) => existsSync(join(root, path)))
  const limits = new Set(found.map(([, kind]) => kind))
  return { mode: hasUnifiedTree ? 'hybrid' : 'v1', limits, isReadOnly }
}

/**
 * The root group has no limit files, so they are looked up in its children. If no child uses a
 * controller yet, the kernel is assumed to have all of that controller's limits.
 */
function findV2Limits(root: string): LimitKind[] {
  const children = readdirSync(root, { withFileTypes: true }).filter((entry) => entry.isDirectory())
  const enabled = children.length === 0 ? [] : readWords(join(root, 'cgroup.subtree_control'))
  const exists = (file: string): boolean =>
    children.some(({ name }) => existsSync(join(root, name, file)))
  return readWords(join(root, 'cgroup.controllers')).flatMap((controller) =>
    Object.entries(V2_CONTROLLERS[controller] ?? {})
      .filter(([, files]) => !enabled.includes(controller) || files.some(exists))
      .map(([kind]) => kind as LimitKind),
  )
}

function readWords(path: string): string[] {
  return readFileSync(path, 'utf8').trim().split(' ')
}
