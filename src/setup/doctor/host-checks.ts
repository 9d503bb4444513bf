/** Checks of the host: privileges, clock, limits, memory and control groups. */
import { readFile, stat } from 'node:fs/promises'
import { freemem, release, totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { readCgroupInfo } from '../../runtime/oci/cgroup-info.ts'
import { kernelLimitations } from '../../runtime/oci/unenforced-limits.ts'
import { formatMebibytes, pass, warn, type Check, type Finding } from './finding.ts'
import { NO_LEASES } from './keeper-check.ts'
import { readTextFile } from '../../base/json-file.ts'

/** No build of Skein predates this, so an earlier wall clock must be wrong. */
const EARLIEST_MS = Date.UTC(2026, 0, 1)

/** How far in the future system files may be dated before the clock is considered wrong. */
const CLOCK_TOLERANCE_MS = 24 * 60 * 60 * 1_000

/** With less free memory than this, even a daemon with a few tasks is at risk. */
const LOW_MEMORY_BYTES = 256 * 1024 ** 2

/** The open file limit that a node with many connections needs. */
const RECOMMENDED_OPEN_FILES = 4_096

/** Paths of the system directories. Tests override them. */
export interface HostPaths {
  readonly proc: string
  readonly sys: string
  readonly etc: string
}

export const HOST_PATHS: HostPaths = { proc: '/proc', sys: '/sys', etc: '/etc' }

export function hostChecks(
  components: { readonly clock: Clock },
  paths: HostPaths = HOST_PATHS,
): readonly Check[] {
  return [
    { name: 'kernel', run: () => Promise.resolve(pass('kernel', `Linux ${release()}`)) },
    { name: 'rights', run: () => Promise.resolve(checkPrivileges()) },
    { name: 'clock', run: () => checkClock(components.clock, paths) },
    { name: 'memory', run: () => checkMemory(paths) },
    { name: 'open files', run: () => checkOpenFiles(paths) },
    { name: 'control groups', run: () => checkCgroups(paths) },
    { name: 'layers', run: () => checkLayers(paths) },
    { name: 'name servers', run: () => checkNameServers(paths) },
  ]
}

function checkPrivileges(): Finding {
  if (process.getuid?.() === 0) return pass('rights', 'root')
  const message =
    'not root: a daemon of this user runs tasks only with --isolation, as plain processes, and ' +
    `balances in userspace; ${NO_LEASES}`
  return warn(
    'rights',
    message,
    'run the daemon as root to use containers and kernel load balancing',
  )
}

async function checkClock(clock: Clock, paths: HostPaths): Promise<Finding> {
  const nowMs = clock.wallMs()
  const text = new Date(nowMs).toISOString()
  const advice =
    'set the clock (chrony, systemd-timesyncd or an RTC battery); Skein also works with a wrong clock'
  if (nowMs < EARLIEST_MS) return warn('clock', `${text}: the clock is set in the past`, advice)
  const { mtimeMs } = await stat(paths.etc)
  if (mtimeMs > nowMs + CLOCK_TOLERANCE_MS) {
    return warn('clock', `${text}: the clock is behind the timestamps of system files`, advice)
  }
  return pass('clock', text)
}

async function checkMemory(paths: HostPaths): Promise<Finding> {
  const machine = { limit: totalmem(), free: freemem(), source: '' }
  const limits = [machine, ...(await readCgroupLimits(paths))]
  const { limit, free, source } = limits.reduce((a, b) => (b.free < a.free ? b : a))
  const message = `${formatMebibytes(free)} of ${formatMebibytes(limit)} free${source}`
  if (free >= LOW_MEMORY_BYTES) return pass('memory', message)
  return warn('memory', message, 'the daemon needs about 120 MiB, plus memory for its tasks')
}

interface MemoryLimit {
  readonly limit: number
  readonly free: number
  /** Describes the source of the limit. Empty for the machine itself. */
  readonly source: string
}

/** The cgroup v2 and v1 names for the limit, the usage and the reclaimable cache. */
const MEMORY_FILES = [
  { root: '', limit: 'memory.max', used: 'memory.current', cache: 'inactive_file' },
  {
    root: 'memory',
    limit: 'memory.limit_in_bytes',
    used: 'memory.usage_in_bytes',
    cache: 'total_inactive_file',
  },
] as const

/** Returns the memory limits of this process's control group and its ancestors. */
async function readCgroupLimits({ proc, sys }: HostPaths): Promise<readonly MemoryLimit[]> {
  // `0::/a/b` in version 2, `4:memory:/a/b` in version 1.
  const groups = (await readTextFile(join(proc, 'self/cgroup'))) ?? ''
  const found: MemoryLimit[] = []
  for (const [, controllers, path = ''] of groups.matchAll(/^\d+:(|.*\bmemory\b.*?):(\/.*)$/gm)) {
    const files = MEMORY_FILES[controllers === '' ? 0 : 1]
    const root = join(sys, 'fs/cgroup', files.root)
    for (let group = path; group !== '/'; group = dirname(group)) {
      const read = async (file: string): Promise<string | undefined> =>
        readTextFile(join(root, group, file))
      const limit = Number(await read(files.limit))
      // Skip the group if its limit is `max` or above physical memory, or if the file is missing.
      if (!(limit < totalmem())) continue
      const statistics = (await read('memory.stat')) ?? ''
      const cache = new RegExp(`^${files.cache} (\\d+)`, 'm').exec(statistics)?.[1] ?? 0
      const free = limit - Number(await read(files.used)) + Number(cache)
      found.push({ limit, free, source: ` (limited by control group ${group})` })
    }
  }
  return found
}

async function checkOpenFiles(paths: HostPaths): Promise<Finding> {
  const limits = await readFile(join(paths.proc, 'self/limits'), 'utf8')
  const soft = /^Max open files\s+(\S+)/m.exec(limits)?.[1] ?? ''
  const message = `the limit is ${soft}`
  const enough = soft === 'unlimited' || Number(soft) >= RECOMMENDED_OPEN_FILES
  if (enough) return pass('open files', message)
  return warn(
    'open files',
    message,
    `raise it with ulimit -n ${RECOMMENDED_OPEN_FILES * 16} or LimitNOFILE=`,
  )
}

async function checkCgroups({ proc, sys }: HostPaths): Promise<readonly Finding[]> {
  const check = 'control groups'
  const mounts = await readFile(join(proc, 'self/mounts'), 'utf8')
  const commandLine = await readFile(join(proc, 'cmdline'), 'utf8')
  const cgroups = readCgroupInfo(mounts, join(sys, 'fs/cgroup'), commandLine)
  const missing = kernelLimitations(cgroups).filter(({ isExpected }) => isExpected !== true)
  const findings = missing.map(({ message, advice }) => warn(check, message, advice))
  if (!cgroups.limits.has('memory')) {
    const message = 'no memory is reserved, so a leaking container can get other tasks killed'
    findings.push(warn('memory reserve', message, 'enable the memory cgroup controller'))
  }
  if (findings.length > 0) return findings
  return [pass(check, cgroups.mode === 'v2' ? 'version 2' : 'version 1')]
}

/** Containers share image layers using overlayfs. */
async function checkLayers({ proc }: HostPaths): Promise<Finding> {
  const check = 'layers'
  const fileSystems = (await readTextFile(join(proc, 'filesystems'))) ?? ''
  if (/\toverlay$/m.test(fileSystems)) return pass(check, 'the kernel supports overlayfs')
  const advice = 'run modprobe overlay, although the kernel usually loads it on demand'
  return warn(check, 'overlayfs is not loaded', advice)
}

async function checkNameServers({ etc }: HostPaths): Promise<Finding> {
  const text = (await readTextFile(join(etc, 'resolv.conf'))) ?? ''
  const servers = [...text.matchAll(/^\s*nameserver\s+(\S+)/gm)].map((match) => match[1])
  if (servers.length > 0) return pass('name servers', servers.join(', '))
  // That is normal at an offline site.
  const message =
    'none in /etc/resolv.conf: containers can resolve services, but not external names'
  return pass('name servers', message)
}
