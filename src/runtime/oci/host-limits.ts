/**
 * What this process may hand on: its capabilities and resource limits. A runtime that is asked for
 * more fails outright: raising a hard limit needs CAP_SYS_RESOURCE, which root lacks on some hosts
 * (getrlimit(2)). So everything that is asked for is clamped to this. Source: proc(5).
 */
import { accessSync, constants, existsSync, readFileSync, readdirSync } from 'node:fs'
import { hasErrno } from '../../base/json-file.ts'
import { ALL_CAPABILITIES, decodeCapabilityMask } from './security/capabilities.ts'

/** One resource limit in the OCI form. */
interface ResourceLimit {
  readonly type: string
  readonly soft: number
  readonly hard: number
}

/** Our own capabilities and limits. */
export interface HostLimits {
  readonly capabilities: ReadonlySet<string>
  /** Hard limit by OCI name; Infinity = unlimited. */
  readonly hard: ReadonlyMap<string, number>
  /** How early the kernel ends us when memory runs out: −1000 to 1000. */
  readonly oomScoreAdj: number
  /** Whether containers can have settings of the kernel's network of their own. */
  readonly setsNetwork: boolean
  /** Files that tell by the heat of a processor what others compute there. */
  readonly thermalPaths: readonly string[]
}

/** Files that a container may open unless its spec says otherwise. */
const NOFILE_DEFAULT = { soft: 1_048_576, hard: 1_048_576 }

/** `RLIM_INFINITY` is 2^64-1, which no JavaScript number is: see {@link runtimeJson}. */
const UNLIMITED = 2 ** 64

const PROCESSORS = '/sys/devices/system/cpu'

const ROW_NAMES: Readonly<Record<string, string>> = {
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

/** Reads what this process has. */
export function readHostLimits(): HostLimits {
  const status = readFileSync('/proc/self/status', 'utf8')
  const mask = /^CapBnd:\s*([0-9a-f]+)$/m.exec(status)?.[1]
  return {
    capabilities: mask === undefined ? new Set(ALL_CAPABILITIES) : decodeCapabilityMask(mask),
    hard: parseLimits(readFileSync('/proc/self/limits', 'utf8')),
    oomScoreAdj: Number(readFileSync('/proc/self/oom_score_adj', 'utf8')),
    setsNetwork: isWritable('/proc/sys/net/ipv4/ping_group_range'),
    thermalPaths: readdirSync(PROCESSORS)
      .map((name) => `${PROCESSORS}/${name}/thermal_throttle`)
      .filter((path) => existsSync(path)),
  }
}

/** A document for the OCI runtime, with "unlimited" as the kernel has it. */
export function runtimeJson(document: object): string {
  // In a user's text the quotes would have backslashes.
  return JSON.stringify(document).replaceAll(
    /"(soft|hard)":18446744073709552000/g,
    '"$1":18446744073709551615',
  )
}

/** In a container these files are mostly read-only, also for root. */
function isWritable(path: string): boolean {
  try {
    accessSync(path, constants.W_OK)
    return true
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'EACCES', 'EROFS', 'EPERM')) return false
    throw error
  }
}

/** Hard limits from the text of `/proc/<pid>/limits`. */
export function parseLimits(text: string): ReadonlyMap<string, number> {
  const limits = new Map<string, number>()
  for (const line of text.split('\n')) {
    const match = /^(Max [a-z ]+?)\s{2,}(\S+)\s+(\S+)/.exec(line)
    const name = ROW_NAMES[match?.[1] ?? '']
    if (match === null || name === undefined) continue
    limits.set(name, match[3] === 'unlimited' ? Infinity : Number(match[3]))
  }
  return limits
}

/**
 * The container's resource limits: the requested ones or Docker's default, no higher than our own.
 */
export function clampLimits(
  wishes: readonly { readonly Name: string; readonly Soft: number; readonly Hard: number }[],
  host: HostLimits,
): ResourceLimit[] {
  const byType = new Map<string, { soft: number; hard: number }>([
    ['RLIMIT_NOFILE', NOFILE_DEFAULT],
  ])
  for (const wish of wishes) {
    const soft = wish.Soft < 0 ? UNLIMITED : wish.Soft
    const hard = wish.Hard < 0 ? UNLIMITED : wish.Hard
    byType.set(`RLIMIT_${wish.Name.toUpperCase()}`, { soft, hard })
  }
  return [...byType].map(([type, { soft, hard }]) => {
    const own = host.hard.get(type) ?? Infinity
    const ceiling = host.capabilities.has('CAP_SYS_RESOURCE') ? Infinity : own
    return { type, soft: Math.min(soft, hard, ceiling), hard: Math.min(hard, ceiling) }
  })
}
