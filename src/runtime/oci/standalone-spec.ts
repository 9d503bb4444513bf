/** What a container of this node alone can have in its `config.json` beyond a task's. */
import type { KernelLimits, StandaloneSettings } from '../standalone-container.ts'
import type { SharedNamespaces, TaskLimits, TaskPlan } from '../executor.ts'
import type { OciMount } from '../shared/mounts.ts'
import { cgroupResources } from './resources.ts'
import type { CgroupFacts, CgroupResources } from './resources.ts'

/** A container's namespace of one kind: its own, another's, or none of its own. */
export function namespaceOf(
  type: Exclude<keyof SharedNamespaces, 'network'>,
  shared: SharedNamespaces = {},
): object[] {
  const path = shared[type]
  if (path === undefined) return [{ type }]
  return path === '' ? [] : [{ type, path }]
}

/** The kernel's file systems as the container's settings want them. */
export function withSettings(
  mounts: readonly OciMount[],
  { local = {}, namespaces = {} }: Pick<TaskPlan, 'local' | 'namespaces'>,
): OciMount[] {
  const { isPrivileged = false, shmBytes = 0 } = local
  return mounts.map((mount) => {
    if (mount.destination === '/dev/shm') return sharedMemory(mount, namespaces.ipc, shmBytes)
    if (!isPrivileged || !mount.destination.startsWith('/sys')) return mount
    return { ...mount, options: mount.options.map((word) => (word === 'ro' ? 'rw' : word)) }
  })
}

/** That of whom the container shares its memory with, by the path of the namespace. */
function sharedMemory(own: OciMount, ipc: string | undefined, sizeBytes: number): OciMount {
  if (ipc !== undefined) {
    const source = ipc === '' ? '/dev/shm' : ipc.replace(/ns\/ipc$/, 'root/dev/shm')
    return { destination: own.destination, type: 'bind', source, options: ['rbind', 'rprivate'] }
  }
  if (sizeBytes === 0) return own
  const others = own.options.filter((word) => !word.startsWith('size='))
  return { ...own, options: [...others, `size=${sizeBytes}`] }
}

/** `linux.resources` of a container with limits beyond a task's. */
export function allLimits(
  resources: TaskLimits['resources'],
  kernel: KernelLimits | undefined,
  facts: CgroupFacts,
): CgroupResources & { readonly blockIO: object } {
  const own = cgroupResources(resources, facts)
  const { cpu, memory, blockIO } = kernelLimits(kernel, facts)
  return { ...own, cpu: { ...own.cpu, ...cpu }, memory: { ...own.memory, ...memory }, blockIO }
}

/** Sections of `linux.resources`, to be laid over those of the task's. */
function kernelLimits(
  limits: KernelLimits = {},
  facts: CgroupFacts,
): Readonly<Record<'cpu' | 'memory' | 'blockIO', object>> {
  const { cpuShares: shares, cpuPeriod: period, cpuQuota: quota } = limits
  const { cpus, memoryNodes: mems, swappiness, blockWeight: weight } = limits
  const swap = facts.limitsSwap ? limits.memoryAndSwap : undefined
  return {
    cpu: defined({ shares, period, quota, cpus, mems }),
    memory: facts.limitsMemory ? defined({ swap, swappiness }) : {},
    blockIO: defined({ weight }),
  }
}

function defined(members: Readonly<Record<string, unknown>>): object {
  return Object.fromEntries(Object.entries(members).filter(([, value]) => value !== undefined))
}

/** Paths that the container cannot read or write; of the usual ones unless it says otherwise. */
export function guardedPaths(
  local: StandaloneSettings = {},
  usual: { readonly masked: readonly string[]; readonly readonly: readonly string[] },
): { readonly maskedPaths: readonly string[]; readonly readonlyPaths: readonly string[] } {
  const { isPrivileged = false, maskedPaths, readonlyPaths } = local
  return {
    maskedPaths: maskedPaths ?? (isPrivileged ? [] : usual.masked),
    readonlyPaths: readonlyPaths ?? (isPrivileged ? [] : usual.readonly),
  }
}
