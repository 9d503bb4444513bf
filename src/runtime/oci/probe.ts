/**
 * Finds a runtime and monitor that work on this host. Being installed is not enough: crun 1.8
 * rejects hybrid cgroups, and root lacks capabilities on hardened hosts. Each candidate therefore
 * runs a real container through the executor that tasks will use, and must report its exit code.
 *
 * The order of preference is crun+conmon, runc+conmon, crun+sh, runc+sh. If the node is itself a
 * container that can create namespaces, the two crun candidates are then tried without cgroups.
 */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { IDENTIFIER_BYTES, IDENTIFIER_DIGITS, base36 } from '../../base/identifiers.ts'
import type { LayerCopier } from '../../image/interfaces.ts'
import { findTool } from '../../host/find-tool.ts'
import { hasErrno } from '../../base/errors.ts'
import type { Confinement } from '../confinement.ts'
import type { TaskNetworks } from '../executor.ts'
import { openMounter } from '../../host/mount.ts'
import { findConfinement, withoutModules } from './security/confinement.ts'
import { ConmonMonitor } from './conmon.ts'
import { readHostLimits } from './host-limits.ts'
import type { Monitor } from './monitor.ts'
import type { MountContext } from '../shared/mounts.ts'
import { cachedOverlayCheck } from './overlay.ts'
import { OciExecutor, type OciComponents } from './oci-executor.ts'
import { ContainerBundles, type BundleComponents, type BundleOptions } from './container-bundles.ts'
import { TaskLogs } from '../output/task-logs.ts'
import { formatProbeError, runProbe } from '../shared/probe-run.ts'
import { readCgroupInfo, type CgroupInfo } from './cgroup-info.ts'
import { RUNTIME_STATE_ROOT, type OciRuntime } from './runtime.ts'
import { seccompFilter, type SeccompFilter } from './security/seccomp.ts'
import { NO_MODULE } from './security/selinux-policy.ts'
import { ShOciMonitor } from './sh-oci-monitor.ts'
import type { BaseComponents } from '../../base/components.ts'
import { type CleanUpComponents } from '../../host/clean-ups.ts'

/** Label suffix for candidates that run unconfined because confined containers fail to start. */
const UNCONFINED = ' without AppArmor and SELinux'

export interface ProbeComponents extends BaseComponents, CleanUpComponents {
  readonly network: TaskNetworks
  readonly copyLayers: LayerCopier
}

export interface ProbeOptions {
  readonly dataDirectory: string
  /** See {@link BundleOptions}. */
  readonly apiSocket?: MountContext['apiSocket']
  readonly socketPath?: MountContext['socketPath']
  /** See {@link BundleOptions}. Defaults to false. */
  readonly noNewPrivileges?: boolean | undefined
  /** See {@link OciOptions}. Defaults to false. */
  readonly hasScopes?: boolean | undefined
  /** Known limitations of this host, which are included in the executor's `reason`. */
  readonly limitations?: readonly string[]
  /** Tries only these candidates, in this order. Used by tests and operator overrides. */
  readonly candidates?: readonly RuntimeCandidate[]
}

export interface RuntimeCandidate {
  readonly runtime: 'crun' | 'runc'
  readonly monitor: 'conmon' | 'sh'
  /** Whether to run without cgroups, because the node is itself a container. See `runtime.ts`. */
  readonly isNested?: boolean
}

/** The first executor that works, and the reasons why earlier candidates failed. */
interface ProbeResult {
  readonly executor: OciExecutor | undefined
  /** One sentence for each rejected candidate. */
  readonly rejections: readonly string[]
}

/** All candidates, best first. */
export const RUNTIME_CANDIDATES: readonly RuntimeCandidate[] = [
  { runtime: 'crun', monitor: 'conmon' },
  { runtime: 'runc', monitor: 'conmon' },
  { runtime: 'crun', monitor: 'sh' },
  { runtime: 'runc', monitor: 'sh' },
]

/** Additional candidates for hosts whose cgroups are read-only. */
export const NESTED_CANDIDATES: readonly RuntimeCandidate[] = [
  { runtime: 'crun', monitor: 'conmon', isNested: true },
  { runtime: 'crun', monitor: 'sh', isNested: true },
]

/** Finds the best runtime that can actually run a container on this host. */
export async function probeRuntimes(
  components: ProbeComponents,
  options: ProbeOptions,
): Promise<ProbeResult> {
  if (process.getuid?.() !== 0) {
    return { executor: undefined, rejections: ['containers need root: this process is not root'] }
  }
  // Both probes mostly wait for the kernel, and the test container does not use the network.
  const [network, runtimes] = await Promise.allSettled([
    components.network.probe(probeId(options.dataDirectory)),
    probeCandidates(components, options),
  ])
  if (network.status === 'rejected') {
    const rejection = `cannot connect containers to a network: ${formatProbeError(network.reason)}`
    return { executor: undefined, rejections: [rejection] }
  }
  if (runtimes.status === 'rejected') throw runtimes.reason
  return runtimes.value
}

async function probeCandidates(
  components: ProbeComponents,
  options: ProbeOptions,
): Promise<ProbeResult> {
  const { clock } = components
  const rejections = [...(options.limitations ?? [])]
  const shared = await createSharedComponents(components, options.dataDirectory)
  const modules = await findConfinement()
  rejections.push(...modules.limitations.map(({ message, advice }) => `${message} (${advice})`))
  // Every candidate would fail, some only after a timeout.
  if (modules.limitations.includes(NO_MODULE)) return { executor: undefined, rejections }
  const failures = new Map<RuntimeCandidate, string>()
  const candidates = options.candidates ?? candidatesFor(shared.cgroups)
  for (const { candidate, isConfined } of attemptOrder(candidates, modules.confinement)) {
    const label = candidateLabel(candidate) + (isConfined ? '' : UNCONFINED)
    const found = findComponents(candidate, { ...shared, clock })
    if (typeof found === 'string') {
      rejections.push(`${label}: ${found}`)
      continue
    }
    const { confinement, limitations } = isConfined
      ? modules
      : withoutModules(modules, failures.get(candidate) ?? '')
    const bundles = new ContainerBundles({ ...shared, confinement }, bundleOptions(options))
    const executor = new OciExecutor(
      { ...found, clock, bundles, logs: new TaskLogs(clock) },
      {
        hasScopes: options.hasScopes ?? false,
        limitations,
        reason: [`${label} ran a test container`, ...rejections].join('; '),
      },
    )
    try {
      await runProbe(executor, components, options.dataDirectory)
      return { executor, rejections }
    } catch (error) {
      failures.set(candidate, formatProbeError(error))
      rejections.push(`${label}: ${formatProbeError(error)}`)
      components.log.debug({ err: error, candidate: label }, 'container runtime does not work')
    }
  }
  return { executor: undefined, rejections }
}

/** Returns bundles for a node on which none of the candidates works, but another runtime may. */
export async function openBundles(
  components: ProbeComponents,
  options: ProbeOptions,
): Promise<ContainerBundles> {
  const shared = await createSharedComponents(components, options.dataDirectory)
  const { confinement, limitations } = await findConfinement()
  for (const { message: problem } of limitations) {
    components.log.warn({ problem }, 'containers are not confined')
  }
  return new ContainerBundles({ ...shared, confinement }, bundleOptions(options))
}

function bundleOptions(options: ProbeOptions): BundleOptions {
  const { dataDirectory, apiSocket, socketPath, noNewPrivileges = false } = options
  return {
    volumesDirectory: join(dataDirectory, 'volumes'),
    apiSocket,
    socketPath,
    noNewPrivileges,
  }
}

/**
 * Returns the attempts in order: every candidate with the host's security modules (AppArmor and
 * SELinux), then every candidate without them, in case the modules reject all containers.
 */
function attemptOrder(
  candidates: readonly RuntimeCandidate[],
  { labels, appArmorProfile }: Confinement,
): readonly { readonly candidate: RuntimeCandidate; readonly isConfined: boolean }[] {
  const hasNoModules = labels === undefined && appArmorProfile === undefined
  return (hasNoModules ? [true] : [true, false]).flatMap((isConfined) =>
    candidates.map((candidate) => ({ candidate, isConfined })),
  )
}

/**
 * Returns the ID for the network probe. It is stable across restarts, so that leftovers of an
 * interrupted probe can be found.
 */
function probeId(dataDirectory: string): string {
  const hash = createHash('sha256').update('skein probe\0').update(dataDirectory).digest()
  return base36(hash.subarray(0, IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
}

type SharedComponents = Omit<BundleComponents, 'confinement'>

function candidatesFor(cgroups: CgroupInfo): readonly RuntimeCandidate[] {
  return cgroups.isReadOnly ? [...RUNTIME_CANDIDATES, ...NESTED_CANDIDATES] : RUNTIME_CANDIDATES
}

/** Returns a candidate's display name. */
export function candidateLabel({ runtime, monitor, isNested }: RuntimeCandidate): string {
  return `${runtime}+${monitor}${isNested === true ? ' without cgroups' : ''}`
}

async function createSharedComponents(
  { network, copyLayers, cleanUps }: ProbeComponents,
  dataDirectory: string,
): Promise<SharedComponents> {
  const mounter = await openMounter()
  return {
    network,
    cleanUps,
    roots: { mounter, copyLayers, canOverlay: cachedOverlayCheck(dataDirectory, mounter) },
    host: readHostLimits(),
    cgroups: readCgroupInfo(),
    seccomp: cachedSeccomp(),
  }
}

function findComponents(
  candidate: RuntimeCandidate,
  shared: { readonly clock: Clock; readonly cgroups: CgroupInfo },
): Pick<OciComponents, 'runtime' | 'monitor'> | string {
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
  return { runtime, monitor }
}

function findMonitor(name: 'conmon' | 'sh', clock: Clock): Monitor | undefined {
  if (name === 'sh') return new ShOciMonitor(clock)
  const path = findTool('conmon')
  return path === undefined ? undefined : new ConmonMonitor(path)
}

export function hasHybridControllers(cgroups: CgroupInfo): boolean {
  if (cgroups.mode !== 'hybrid') return false
  try {
    return readFileSync('/sys/fs/cgroup/unified/cgroup.controllers', 'utf8').trim() !== ''
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'EACCES')) return false
    throw error
  }
}

/**
 * Returns a function that builds seccomp filters and caches them by capability set, since most
 * containers have the same capabilities.
 */
function cachedSeccomp(): (capabilities: readonly string[]) => SeccompFilter {
  const filters = new Map<string, SeccompFilter>()
  return (capabilities) => {
    const key = capabilities.join()
    const filter = filters.get(key) ?? seccompFilter(capabilities, process.arch)
    filters.set(key, filter)
    return filter
  }
}
