/**
 * Which runtime and monitor work on this host. Being installed proves nothing (crun 1.8 refuses
 * hybrid cgroups, hardened roots lack capabilities): each candidate runs a real container through
 * the same executor that tasks will use, and must bring its exit code back. Best first:
 * crun+conmon, runc+conmon, crun+sh, runc+sh, and in a container that may make namespaces the first
 * and third of them once more, without cgroups.
 */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { IDENTIFIER_BYTES, IDENTIFIER_DIGITS, base36 } from '../../base/identifiers.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import type { LayerCopier } from '../../image/ports.ts'
import { findTool } from '../../host/find-tool.ts'
import { hasErrno } from '../../base/json-file.ts'
import type { TaskNetworks } from '../executor.ts'
import { openMounter } from '../../host/mount.ts'
import { loadAppArmorProfile } from './security/apparmor.ts'
import { ConmonMonitor } from './conmon.ts'
import { readHostLimits } from './host-limits.ts'
import type { Monitor } from './monitor.ts'
import type { MountPlace } from '../shared/mounts.ts'
import { canOverlayIn } from './overlay.ts'
import { OciExecutor } from './oci-executor.ts'
import type { Confinement, OciComponents } from './oci-executor.ts'
import { refusalText, runProbe } from '../shared/probe-run.ts'
import { readCgroupFacts } from './resources.ts'
import type { CgroupFacts } from './resources.ts'
import type { OciRuntime } from './runtime.ts'
import { seccompFilter } from './security/seccomp.ts'
import type { SeccompFilter } from './security/seccomp.ts'
import { readSelinuxLabels } from './security/selinux.ts'
import { ShOciMonitor } from './sh-oci-monitor.ts'

/** Where runtimes keep their state; tmpfs on every distribution. */
export const RUNTIME_STATE_ROOT = '/run/skein'

/** Of a way to run containers where the kernel's modules refuse those that they are to confine. */
const UNCONFINED = ' without AppArmor and SELinux'

/** What probing needs. */
interface ProbeComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly network: TaskNetworks
  readonly copyLayers: LayerCopier
}

/** How to probe. */
interface ProbeOptions {
  readonly dataDirectory: string
  /** As in {@link OciOptions}. */
  readonly apiSocket?: MountPlace['apiSocket']
  /** As in {@link OciOptions}; default false. */
  readonly noNewPrivileges?: boolean | undefined
  /** As in {@link OciOptions}; default false. */
  readonly hasScopes?: boolean | undefined
  /** What is known to be missing here, for the executor's reason. */
  readonly lacks?: readonly string[]
  /** Only these, in this order; for tests and for operators who know better. */
  readonly candidates?: readonly RuntimeCandidate[]
}

/** A runtime and a monitor. */
export interface RuntimeCandidate {
  readonly runtime: 'crun' | 'runc'
  readonly monitor: 'conmon' | 'sh'
  /** See `runtime.ts`. */
  readonly isNested?: boolean
}

/** What was found: the first executor that works, and why others did not. */
interface ProbeResult {
  readonly executor: OciExecutor | undefined
  /** One sentence for each candidate that was passed over. */
  readonly refusals: readonly string[]
}

/** All candidates, best first. */
export const RUNTIME_CANDIDATES: readonly RuntimeCandidate[] = [
  { runtime: 'crun', monitor: 'conmon' },
  { runtime: 'runc', monitor: 'conmon' },
  { runtime: 'crun', monitor: 'sh' },
  { runtime: 'runc', monitor: 'sh' },
]

/** What is tried besides where the host's cgroups are read-only. */
export const NESTED_CANDIDATES: readonly RuntimeCandidate[] = [
  { runtime: 'crun', monitor: 'conmon', isNested: true },
  { runtime: 'crun', monitor: 'sh', isNested: true },
]

/** Finds the best runtime that really runs a container here. */
export async function probeRuntimes(
  components: ProbeComponents,
  options: ProbeOptions,
): Promise<ProbeResult> {
  const refusals = [...(options.lacks ?? [])]
  if (process.getuid?.() !== 0) {
    return { executor: undefined, refusals: ['containers need root: this process is not root'] }
  }
  try {
    await components.network.probe(probeId(options.dataDirectory))
  } catch (error) {
    const refusal = `cannot connect containers to a network: ${refusalText(error)}`
    return { executor: undefined, refusals: [refusal] }
  }
  const shared = await sharedParts(components, options.dataDirectory)
  const confinement = await findConfinement(refusals)
  const candidates = options.candidates ?? candidatesFor(shared.cgroups)
  for (const { candidate, isConfined } of inTurn(candidates, confinement)) {
    const label = labelOf(candidate) + (isConfined ? '' : UNCONFINED)
    const parts = findParts(candidate, shared)
    if (typeof parts === 'string') {
      refusals.push(`${label}: ${parts}`)
      continue
    }
    const its = { ...parts, confinement: isConfined ? confinement : {} }
    const executor = new OciExecutor(its, {
      volumesDirectory: join(options.dataDirectory, 'volumes'),
      apiSocket: options.apiSocket,
      noNewPrivileges: options.noNewPrivileges ?? false,
      hasScopes: options.hasScopes ?? false,
      reason: [`${label} ran a test container`, ...refusals].join('; '),
    })
    try {
      await runProbe(executor, components.random, options.dataDirectory)
      return { executor, refusals }
    } catch (error) {
      refusals.push(`${label}: ${refusalText(error)}`)
      components.log.debug({ err: error, candidate: label }, 'container runtime does not work')
    }
  }
  return { executor: undefined, refusals }
}

/** What the host's security modules offer. What they lack is said in `refusals`. */
async function findConfinement(refusals: string[]): Promise<Confinement> {
  const labels = await readSelinuxLabels()
  try {
    return { labels, appArmorProfile: await loadAppArmorProfile() }
  } catch (error) {
    refusals.push(`containers have no AppArmor profile: ${refusalText(error)}`)
    return { labels }
  }
}

/** All as the host wants it, then, where its modules refuse every container, without them. */
function inTurn(
  candidates: readonly RuntimeCandidate[],
  { labels, appArmorProfile }: Confinement,
): readonly { readonly candidate: RuntimeCandidate; readonly isConfined: boolean }[] {
  const isPlain = labels === undefined && appArmorProfile === undefined
  return (isPlain ? [true] : [true, false]).flatMap((isConfined) =>
    candidates.map((candidate) => ({ candidate, isConfined })),
  )
}

/** The same at each start, so that the leftovers of an interrupted probe are found again. */
function probeId(dataDirectory: string): string {
  const hash = createHash('sha256').update('skein probe\0').update(dataDirectory).digest()
  return base36(hash.subarray(0, IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
}

type SharedParts = Omit<OciComponents, 'runtime' | 'monitor' | 'confinement'>

function candidatesFor(cgroups: CgroupFacts): readonly RuntimeCandidate[] {
  return cgroups.isReadOnly ? [...RUNTIME_CANDIDATES, ...NESTED_CANDIDATES] : RUNTIME_CANDIDATES
}

/** The name of a candidate in texts. */
export function labelOf({ runtime, monitor, isNested }: RuntimeCandidate): string {
  return `${runtime}+${monitor}${isNested === true ? ' without cgroups' : ''}`
}

async function sharedParts(
  { clock, network, copyLayers }: ProbeComponents,
  dataDirectory: string,
): Promise<SharedParts> {
  const mounter = await openMounter()
  return {
    clock,
    network,
    roots: { mounter, copyLayers, canOverlay: await canOverlayIn(dataDirectory, mounter) },
    host: readHostLimits(),
    cgroups: readCgroupFacts(),
    seccomp: cachedSeccomp(),
  }
}

function findParts(
  candidate: RuntimeCandidate,
  shared: SharedParts,
): Omit<OciComponents, 'confinement'> | string {
  const path = findTool(candidate.runtime)
  if (path === undefined) return `${candidate.runtime} is not installed`
  const monitor = findMonitor(candidate.monitor, shared.clock)
  if (monitor === undefined) return `${candidate.monitor} is not installed`
  const runtime: OciRuntime = {
    name: candidate.runtime,
    path,
    stateRoot: `${RUNTIME_STATE_ROOT}/${candidate.runtime}`,
    hidesUnifiedTree: candidate.runtime === 'crun' && hasHybridControllers(shared.cgroups),
    isNested: candidate.isNested === true,
  }
  return { ...shared, runtime, monitor }
}

function findMonitor(name: 'conmon' | 'sh', clock: Clock): Monitor | undefined {
  if (name === 'sh') return new ShOciMonitor(clock)
  const path = findTool('conmon')
  return path === undefined ? undefined : new ConmonMonitor(path)
}

function hasHybridControllers(cgroups: CgroupFacts): boolean {
  if (cgroups.mode !== 'hybrid') return false
  try {
    return readFileSync('/sys/fs/cgroup/unified/cgroup.controllers', 'utf8').trim() !== ''
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'EACCES')) return false
    throw error
  }
}

/** Containers mostly have the same capabilities: their filter is made once. */
function cachedSeccomp(): (capabilities: readonly string[]) => SeccompFilter {
  const made = new Map<string, SeccompFilter>()
  return (capabilities) => {
    const key = capabilities.join()
    const filter = made.get(key) ?? seccompFilter(capabilities, process.arch)
    made.set(key, filter)
    return filter
  }
}
