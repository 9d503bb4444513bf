/** Explains which limits of services a node cannot enforce, why, and how to change that. */
import type { Limitation, ServiceNeed } from '../../store/tables/node-limitations.ts'
import { builtinRuntimeName } from '../../store/tables/node-runtimes.ts'
import type { Executor } from '../executor.ts'
import type { LimitKind } from '../standalone-container.ts'
import type { CgroupInfo } from './cgroup-info.ts'

const ALL_LIMITS: readonly ServiceNeed[] = [
  'memory-limit',
  'swap-limit',
  'swappiness',
  'cpu-limit',
  'pids-limit',
]

interface Controller {
  readonly name: string
  readonly kind: LimitKind
  readonly affects: readonly ServiceNeed[]
  readonly subject: string
  readonly option: string
}

const CONTROLLERS: readonly Controller[] = [
  {
    name: 'memory',
    kind: 'memory',
    affects: ['memory-limit', 'swap-limit', 'swappiness'],
    subject: 'memory limits',
    option: 'CONFIG_MEMCG',
  },
  {
    name: 'cpu',
    kind: 'cpuQuota',
    affects: ['cpu-limit'],
    subject: 'CPU limits',
    option: 'CONFIG_CFS_BANDWIDTH',
  },
  {
    name: 'pids',
    kind: 'pids',
    affects: ['pids-limit'],
    subject: 'process limits',
    option: 'CONFIG_CGROUP_PIDS',
  },
]

/** A Pi's firmware adds `cgroup_disable=memory`, which only a Pi's kernel can override. */
const RASPBERRY_PI_ADVICE =
  'on Raspberry Pi OS, add cgroup_enable=memory to /boot/firmware/cmdline.txt and reboot'

const NO_CGROUPS: Limitation = {
  affects: ALL_LIMITS,
  message: 'resource limits are not enforced, because no cgroups are mounted',
  advice: 'mount cgroup2 on /sys/fs/cgroup, and restart the daemon',
}

const READ_ONLY_CGROUPS: Limitation = {
  affects: ALL_LIMITS,
  message: 'resource limits are not enforced, because cgroups are mounted read-only',
  advice: 'mount /sys/fs/cgroup read-write, or use --privileged if the daemon is in a container',
}

const PLAIN_PROCESSES: Limitation = {
  affects: ALL_LIMITS,
  message: 'resource limits are not enforced, because tasks run as plain processes',
  advice: 'run the daemon as root, with crun and conmon installed',
  isExpected: true,
}

const NO_SWAP_ACCOUNTING: Limitation = {
  affects: ['swap-limit'],
  message: 'swap limits are not enforced, because the kernel does not account for swap',
  advice: 'add swapaccount=1 to the kernel command line, or use a kernel with CONFIG_SWAP',
}

const NO_SWAPPINESS: Limitation = {
  affects: ['swappiness'],
  message: 'memory swappiness has no effect, because cgroup v2 has no such setting',
  advice: 'remove the setting from the service',
  isExpected: true,
}

/** Returns the limitations of the node's default runtime. */
export function unenforcedLimits(
  { builtin, defaultName }: { readonly builtin: Executor; readonly defaultName: string },
  cgroups: CgroupInfo,
): readonly Limitation[] {
  const usesBuiltin = defaultName === builtinRuntimeName(builtin)
  if (!usesBuiltin) return kernelLimitations(cgroups)
  const { enforcedLimits: limits } = builtin
  if (limits !== undefined) return kernelLimitations({ ...cgroups, limits })
  if (builtin.name === 'none') return []
  return [builtin.isolation === 'container' ? READ_ONLY_CGROUPS : PLAIN_PROCESSES]
}

/** Returns the limits that the kernel lacks. */
export function kernelLimitations({ mode, limits, disabled }: CgroupInfo): readonly Limitation[] {
  if (mode === 'none') return [NO_CGROUPS]
  const missing = CONTROLLERS.filter(({ kind }) => !limits.has(kind))
  return [
    ...missing.map((controller) => missingController(controller, disabled)),
    ...(limits.has('memory') && !limits.has('swap') ? [NO_SWAP_ACCOUNTING] : []),
    ...(limits.has('memory') && !limits.has('swappiness') ? [NO_SWAPPINESS] : []),
  ]
}

function missingController(
  { name, affects, subject, option }: Controller,
  disabled: readonly string[] = [],
): Limitation {
  const [cause, fix] = disabled.includes(name)
    ? [
        `the kernel was started with cgroup_disable=${name}`,
        'remove that from the kernel command line and reboot',
      ]
    : [
        `the ${name} cgroup controller does not provide them`,
        `enable the controller, in a kernel with ${option}`,
      ]
  return {
    affects,
    message: `${subject} are not enforced, because ${cause}`,
    advice: name === 'memory' ? `${RASPBERRY_PI_ADVICE}; elsewhere, ${fix}` : fix,
  }
}
