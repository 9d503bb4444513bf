/**
 * Builds a task's OCI `config.json`. This module is pure: all inputs are looked up beforehand. It
 * uses version 1.0.2, which both old and new runtimes accept. Source: OCI runtime-spec 1.0.2
 * `config.md`, `config-linux.md`; Docker's defaults.
 */
import type { TaskPlan } from '../executor.ts'
import { isCustom, isDisabled } from '../../store/specs/security-modes.ts'
import { isOnHostNetwork } from '../../store/tables/tasks.ts'
import { containerCapabilities } from './security/capabilities.ts'
import type { ContainerDevices } from './devices.ts'
import { clampLimits, type HostLimits } from './host-limits.ts'
import {
  restrictedPaths,
  namespaceEntries,
  applyMountSettings,
  settingsOf,
} from './standalone-spec.ts'
import { sortMounts, systemMounts, withoutReplaced, type OciMount } from '../shared/mounts.ts'
import { rootPropagation } from '../shared/propagation.ts'
import { customSeccompFilter } from './security/custom-seccomp.ts'
import { cgroupResources } from './resources.ts'
import type { CgroupInfo } from './cgroup-info.ts'
import type { SeccompFilter } from './security/seccomp.ts'
import type { SelinuxLabels } from './security/selinux.ts'
import type { ContainerUser } from '../shared/user.ts'

/**
 * Kernel files that are hidden from containers, because they expose information about the host or
 * control over it.
 */
const MASKED_PATHS: readonly string[] = [
  '/proc/acpi',
  '/proc/asound',
  '/proc/interrupts',
  '/proc/kcore',
  '/proc/keys',
  '/proc/latency_stats',
  '/proc/sched_debug',
  '/proc/scsi',
  '/proc/timer_list',
  '/proc/timer_stats',
  '/sys/devices/virtual/powercap',
  '/sys/firmware',
]

/** Kernel files that may be read but not written. */
const READONLY_PATHS: readonly string[] = [
  '/proc/bus',
  '/proc/fs',
  '/proc/irq',
  '/proc/sys',
  '/proc/sysrq-trigger',
]

/**
 * As in Docker, non-root users in a container with its own network namespace may listen on any port
 * and use ping.
 */
const DEFAULT_NETWORK_SYSCTLS: Readonly<Record<string, string>> = {
  'net.ipv4.ip_unprivileged_port_start': '0',
  'net.ipv4.ping_group_range': '0 2147483647',
}

/** Records which image a container runs, since the image's name may move to another one. */
export const IMAGE_ANNOTATION = 'skein.image.digest'

export interface SpecInputs {
  readonly plan: TaskPlan
  readonly argv: readonly string[]
  readonly env: readonly string[]
  readonly cwd: string
  readonly user: ContainerUser
  readonly devices: ContainerDevices
  /** Path of the root file system, either absolute or relative to the bundle. */
  readonly rootPath: string
  readonly mounts: readonly OciMount[]
  /** If undefined, the container gets a new namespace with only a loopback device. */
  readonly networkNamespace?: string
  readonly cgroupsPath: string
  /** Whether standard input and output are a terminal. */
  readonly hasTerminal: boolean
  /** Default for `NoNewPrivileges`; the task's spec can override it. */
  readonly noNewPrivileges: boolean
  readonly host: HostLimits
  /** Undefined on hosts without AppArmor. */
  readonly appArmorProfile?: string | undefined
  /** Undefined on hosts without SELinux. */
  readonly labels?: SelinuxLabels | undefined
  readonly cgroups: CgroupInfo
  /** Returns the seccomp filter for a set of capabilities. */
  readonly seccomp: (capabilities: readonly string[]) => SeccompFilter
}

/** The part of `config.json` that Skein itself reads back. */
export interface OciSpec {
  /** Health checks also use this section, with their own arguments. */
  readonly process: { readonly env: readonly string[]; readonly [member: string]: unknown }
  readonly mounts: readonly OciMount[]
  readonly annotations: Readonly<Record<string, string>>
  readonly linux: Readonly<Record<string, unknown>>
  readonly [section: string]: unknown
}

/**
 * Builds `config.json`.
 * @throws INVALID_ARGUMENT if a capability does not exist
 */
export function buildOciSpec(inputs: SpecInputs): OciSpec {
  const { plan, host } = inputs
  const container = plan.task.spec.ContainerSpec
  const { isPrivileged = false, annotations } = settingsOf(plan)
  const capabilities = containerCapabilities(
    isPrivileged ? ['ALL'] : (container.CapabilityAdd ?? []),
    isPrivileged ? [] : (container.CapabilityDrop ?? []),
    host.capabilities,
  )
  const mounts = applyMountSettings(systemMounts(inputs.cgroups), plan)
  const added = [...inputs.mounts, ...(inputs.devices.mounts ?? [])]
  return {
    ociVersion: '1.0.2',
    process: processSection(inputs, capabilities),
    root: { path: inputs.rootPath, readonly: container.ReadOnly === true },
    ...(plan.namespaces?.uts === undefined ? { hostname: plan.hostname } : {}),
    mounts: sortMounts([...withoutReplaced(mounts, added), ...added]),
    annotations: {
      ...annotations,
      'skein.task.id': plan.task.id,
      [IMAGE_ANNOTATION]: plan.image.digest,
    },
    ...(plan.deviceEdits && { hooks: plan.deviceEdits.hooks }),
    linux: linuxSection(inputs, capabilities),
  }
}

function processSection(inputs: SpecInputs, capabilities: readonly string[]): OciSpec['process'] {
  const { user, plan, hasTerminal } = inputs
  const {
    Ulimits: ulimits = [],
    Privileges: privileges,
    OomScoreAdj: oomScoreAdj,
  } = plan.task.spec.ContainerSpec
  // The permitted and effective sets matter only for root; exec clears them for other users.
  return {
    terminal: hasTerminal,
    ...(hasTerminal && plan.local?.consoleSize && { consoleSize: plan.local.consoleSize }),
    user: { uid: user.uid, gid: user.gid, additionalGids: user.additionalGids },
    args: inputs.argv,
    env: inputs.env,
    cwd: inputs.cwd,
    capabilities: {
      bounding: capabilities,
      effective: capabilities,
      permitted: capabilities,
      inheritable: [],
      ambient: [],
    },
    rlimits: clampLimits(ulimits, inputs.host),
    noNewPrivileges: privileges?.NoNewPrivileges ?? inputs.noNewPrivileges,
    // Do not inherit the daemon's negative OOM score adjustment, which is meant to protect only the
    // daemon.
    oomScoreAdj: oomScoreAdj ?? Math.max(0, inputs.host.oomScoreAdj),
    apparmorProfile: appArmorProfileOf(plan, inputs.appArmorProfile),
    selinuxLabel: inputs.labels?.process,
  }
}

/**
 * Returns the host's profile, unless the container is exempt from it. An exempt container has to
 * ask for `unconfined`, or it would inherit the runtime's own profile.
 */
export function appArmorProfileOf(
  plan: Pick<TaskPlan, 'task' | 'local'>,
  profile: string | undefined,
): string | undefined {
  const isExempt =
    isDisabled(plan.task.spec.ContainerSpec.Privileges?.AppArmor) ||
    settingsOf(plan).isPrivileged === true
  return isExempt && profile !== undefined ? 'unconfined' : profile
}

export function restrictedPathsOf(
  plan: Pick<TaskPlan, 'task' | 'local'>,
  host: HostLimits,
): ReturnType<typeof restrictedPaths> {
  const masked = [...MASKED_PATHS, ...host.thermalPaths]
  return restrictedPaths(settingsOf(plan), { masked, readonly: READONLY_PATHS })
}

/**
 * Returns the entry for the network namespace. A task on the `host` network gets none, and so
 * shares the daemon's namespace.
 */
function networkNamespace({ plan, networkNamespace: path }: SpecInputs): object[] {
  if (isOnHostNetwork(plan.task)) return []
  return [path === undefined ? { type: 'network' } : { type: 'network', path }]
}

function linuxSection(inputs: SpecInputs, capabilities: readonly string[]): OciSpec['linux'] {
  const { plan, cgroups, devices, host } = inputs
  const { task } = plan
  return {
    namespaces: [
      ...(['pid', 'ipc', 'uts'] as const).flatMap((type) =>
        namespaceEntries(type, plan.namespaces),
      ),
      { type: 'mount' },
      ...networkNamespace(inputs),
      ...(cgroups.mode === 'v2' ? namespaceEntries('cgroup', plan.namespaces) : []),
    ],
    rootfsPropagation: rootPropagation(inputs.mounts),
    devices: devices.nodes,
    resources: resourcesSection(inputs),
    cgroupsPath: inputs.cgroupsPath,
    ...restrictedPathsOf(plan, host),
    seccomp: seccompSection(inputs, capabilities),
    mountLabel: inputs.labels?.files,
    sysctl: { ...networkSysctls(inputs), ...task.spec.ContainerSpec.Sysctls },
  }
}

function resourcesSection({ plan, cgroups, devices }: SpecInputs): object {
  const limits = { resources: plan.task.spec.Resources, kernel: settingsOf(plan).limits }
  return {
    ...cgroupResources(limits, cgroups, devices.limits),
    devices: [{ allow: false, access: 'rwm' }, ...devices.rules],
  }
}

function seccompSection(
  { plan, seccomp }: SpecInputs,
  capabilities: readonly string[],
): SeccompFilter | undefined {
  const requested = plan.task.spec.ContainerSpec.Privileges?.Seccomp
  if (isDisabled(requested) || (settingsOf(plan).isPrivileged === true && requested === undefined))
    return undefined
  if (!isCustom(requested)) return seccomp(capabilities)
  return customSeccompFilter(requested?.Profile ?? '', { capabilities, architecture: process.arch })
}

function networkSysctls({ plan, host }: SpecInputs): Readonly<Record<string, string>> {
  const ownsNetwork = !isOnHostNetwork(plan.task) && plan.joinedNetwork === undefined
  return host.canSetNetworkSysctls && ownsNetwork ? DEFAULT_NETWORK_SYSCTLS : {}
}
