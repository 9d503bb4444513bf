/** The service labels that share a node's namespaces with a task, or divide its CPUs. */
import { withoutUndefined } from '../../base/without-undefined.ts'

export const HOST_NAMESPACES_LABEL = 'skein.host-namespaces'
export const SYSTEM_PATHS_LABEL = 'skein.system-paths'
export const CPU_SHARES_LABEL = 'skein.cpu-shares'
export const CPUSET_LABEL = 'skein.cpuset'

export const HOST_NAMESPACES = ['pid', 'ipc', 'uts', 'cgroup'] as const

/** The fields have the names and meanings of a standalone container's settings. */
export interface KernelOptions {
  readonly processes?: 'host'
  readonly ipc?: 'host'
  readonly hasHostName?: boolean
  readonly hasHostCgroups?: boolean
  readonly maskedPaths?: readonly string[]
  readonly readonlyPaths?: readonly string[]
  readonly limits?: { readonly cpuShares?: number; readonly cpus?: string }
}

export const KERNEL_LABELS = [
  {
    label: CPU_SHARES_LABEL,
    effect: "Sets the tasks' weight when a node's CPUs are busy (default 1024).",
    accepts: (value: string): boolean =>
      /^\d+$/.test(value) && Number(value) >= 2 && Number(value) <= 262_144,
    expected: 'a number from 2 to 262144',
  },
  {
    label: CPUSET_LABEL,
    effect: 'Runs the tasks only on these CPUs.',
    accepts: (value: string): boolean =>
      value.split(',').every((item) => /^\d+(?:-\d+)?$/.test(item)),
    expected: 'a list of CPUs, such as "0-2,5"',
  },
  {
    label: HOST_NAMESPACES_LABEL,
    effect: 'Runs the tasks in these namespaces of their node.',
    accepts: (value: string): boolean =>
      new Set(value.split(',')).isSubsetOf(new Set(HOST_NAMESPACES)),
    expected: `a list of namespaces, such as "${HOST_NAMESPACES.join(',')}"`,
  },
  {
    label: SYSTEM_PATHS_LABEL,
    effect: 'Lifts the restrictions on files such as /proc/sys and /sys/firmware.',
    accepts: (value: string): boolean => value === 'unconfined',
    expected: '"unconfined"',
  },
] as const

/** Skips invalid values, which only a release that did not know the label can have stored. */
export function kernelOptions(labels: Readonly<Record<string, string>>): KernelOptions {
  const valid = KERNEL_LABELS.filter(({ label, accepts }) => accepts(labels[label] ?? ''))
  const values = new Map(valid.map(({ label }) => [label, labels[label]]))
  const shared = new Set(values.get(HOST_NAMESPACES_LABEL)?.split(','))
  const limits = withoutUndefined({
    cpuShares: Number(values.get(CPU_SHARES_LABEL)) || undefined,
    cpus: values.get(CPUSET_LABEL),
  })
  return {
    ...(shared.has('pid') && { processes: 'host' }),
    ...(shared.has('ipc') && { ipc: 'host' }),
    ...(shared.has('uts') && { hasHostName: true }),
    ...(shared.has('cgroup') && { hasHostCgroups: true }),
    ...(values.has(SYSTEM_PATHS_LABEL) && { maskedPaths: [], readonlyPaths: [] }),
    ...(Object.keys(limits).length > 0 && { limits }),
  }
}

export function hostNamespaces(options: KernelOptions = {}): (typeof HOST_NAMESPACES)[number][] {
  const { processes: pid, ipc, hasHostName: uts, hasHostCgroups: cgroup } = options
  return HOST_NAMESPACES.filter((kind) => ({ pid, ipc, uts, cgroup })[kind] !== undefined)
}

/** Describes each part of the host that the options expose, with the label that does so. */
export function hostExposures(options: KernelOptions = {}): { label: string; subject: string }[] {
  const paths = { label: SYSTEM_PATHS_LABEL, subject: 'unmasked access to /proc and /sys' }
  return [
    ...hostNamespaces(options).map((kind) => ({
      label: HOST_NAMESPACES_LABEL,
      subject: `the host's ${kind === 'cgroup' ? kind : kind.toUpperCase()} namespace`,
    })),
    ...(options.maskedPaths === undefined ? [] : [paths]),
  ]
}
