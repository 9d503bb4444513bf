/**
 * The capabilities and resource limits that this process can pass on to containers. A runtime fails
 * outright if asked for more: raising a hard limit requires CAP_SYS_RESOURCE, which root lacks on
 * some hosts, and which has no effect on limits inside a user namespace (getrlimit(2)). Every
 * request is therefore clamped to these values. Source: proc(5).
 */
import { accessSync, constants, existsSync, readFileSync, readdirSync } from 'node:fs'
import { hasErrno } from '../../base/errors.ts'
import { ALL_CAPABILITIES } from '../../formats/capabilities.ts'
import { decodeCapabilityMask } from './security/capabilities.ts'

/** A resource limit in OCI form. */
interface ResourceLimit {
  readonly type: string
  readonly soft: number
  readonly hard: number
}

/** The daemon's own capabilities and limits. */
export interface HostLimits {
  readonly capabilities: ReadonlySet<string>
  /** Hard limits by OCI name. Infinity means unlimited. */
  readonly hard: ReadonlyMap<string, number>
  /** Whether the daemon runs in a user namespace, as in an unprivileged LXC container. */
  readonly isInUserNamespace: boolean
  /** The daemon's OOM score adjustment, from −1000 to 1000. */
  readonly oomScoreAdj: number
  /** Whether containers can have their own network sysctls. */
  readonly canSetNetworkSysctls: boolean
  /**
   * Paths of the CPUs' thermal throttling files, which can leak information about what other
   * processes are computing.
   */
  readonly thermalPaths: readonly string[]
}

/** Default limit on a container's open files. */
const NOFILE_DEFAULT = { soft: 1_048_576, hard: 1_048_576 }

/** `RLIM_INFINITY` is 2^64-1, which a JavaScript number cannot hold; see {@link runtimeJson}. */
const UNLIMITED = 2 ** 64

const CPU_DIRECTORY = '/sys/devices/system/cpu'

const RLIMIT_BY_LABEL: Readonly<Record<string, string>> = {
  'Max cpu time': 'RLIMIT_CPU',
  'Max file size': 'RLIMIT_FSIZE',
  'Max data size': 'RLIMIT_DATA',
  'Max stack size': 'RLIMIT_STACK',
  'Max core file size': 'RLIMIT_CORE',
  'Max resident set': 'RLIMIT_RSS',
  'Max processes': 'RLIMIT_NPROC',
  'Max open files': 'RLIMIT_NOFILE',
  'Max locked memory': 'RLIMIT_MEMLOCK',
  'Max address space': 'RLIMIT_AS',
  'Max file locks': 'RLIMIT_LOCKS',
  'Max pending signals': 'RLIMIT_SIGPENDING',
  'Max msgqueue size': 'RLIMIT_MSGQUEUE',
  'Max nice priority': 'RLIMIT_NICE',
  'Max realtime priority': 'RLIMIT_RTPRIO',
  'Max realtime timeout': 'RLIMIT_RTTIME',
}

export function readHostLimits(): HostLimits {
  const status = readFileSync('/proc/self/status', 'utf8')
  const mask = /^CapBnd:\s*([0-9a-f]+)$/m.exec(status)?.[1]
  return {
    capabilities: mask === undefined ? new Set(ALL_CAPABILITIES) : decodeCapabilityMask(mask),
    hard: parseLimits(readFileSync('/proc/self/limits', 'utf8')),
    isInUserNamespace: isInUserNamespace(),
    oomScoreAdj: Number(readFileSync('/proc/self/oom_score_adj', 'utf8')),
    canSetNetworkSysctls: isWritable('/proc/sys/net/ipv4/ping_group_range'),
    thermalPaths: readdirSync(CPU_DIRECTORY)
      .map((name) => `${CPU_DIRECTORY}/${name}/thermal_throttle`)
      .filter((path) => existsSync(path)),
  }
}

/** The initial namespace maps every ID. A kernel without user namespaces has no map. */
function isInUserNamespace(): boolean {
  const path = '/proc/self/uid_map'
  return existsSync(path) && !/^\s*0\s+0\s+4294967295\s*$/.test(readFileSync(path, 'utf8'))
}

/** Serialises a document for the OCI runtime, writing "unlimited" as the exact `RLIM_INFINITY`. */
export function runtimeJson(document: object): string {
  // The pattern cannot match inside a user's string, where the quotes would be escaped.
  return JSON.stringify(document).replaceAll(
    /"(soft|hard)":18446744073709552000/g,
    '"$1":18446744073709551615',
  )
}

/**
 * Whether `path` is writable. Inside a container, sysctl files are usually read-only, even for
 * root.
 */
function isWritable(path: string): boolean {
  try {
    accessSync(path, constants.W_OK)
    return true
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'EACCES', 'EROFS', 'EPERM')) return false
    throw error
  }
}

/** Parses the hard limits from `/proc/<pid>/limits`. */
export function parseLimits(text: string): ReadonlyMap<string, number> {
  const limits = new Map<string, number>()
  for (const line of text.split('\n')) {
    const match = /^(Max [a-z ]+?)\s{2,}(\S+)\s+(\S+)/.exec(line)
    const name = RLIMIT_BY_LABEL[match?.[1] ?? '']
    if (match === null || name === undefined) continue
    limits.set(name, match[3] === 'unlimited' ? Infinity : Number(match[3]))
  }
  return limits
}

/** Returns the requested resource limits, or Docker's default, clamped to the daemon's own. */
export function clampLimits(
  ulimits: readonly { readonly Name: string; readonly Soft: number; readonly Hard: number }[],
  host: HostLimits,
): ResourceLimit[] {
  const byType = new Map<string, { soft: number; hard: number }>([
    ['RLIMIT_NOFILE', NOFILE_DEFAULT],
  ])
  for (const ulimit of ulimits) {
    const soft = ulimit.Soft < 0 ? UNLIMITED : ulimit.Soft
    const hard = ulimit.Hard < 0 ? UNLIMITED : ulimit.Hard
    byType.set(`RLIMIT_${ulimit.Name.toUpperCase()}`, { soft, hard })
  }
  const mayRaise = host.capabilities.has('CAP_SYS_RESOURCE') && !host.isInUserNamespace
  return [...byType].map(([type, { soft, hard }]) => {
    const hostLimit = host.hard.get(type) ?? Infinity
    const ceiling = mayRaise ? Infinity : hostLimit
    return { type, soft: Math.min(soft, hard, ceiling), hard: Math.min(hard, ceiling) }
  })
}
