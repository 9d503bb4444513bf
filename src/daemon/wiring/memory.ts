/** Starts the memory guard, if the kernel has the memory controller. */
import { join } from 'node:path'
import type { NodeContainers } from '../../containers/interfaces.ts'
import { Evictions } from '../../containers/memory/evictions.ts'
import { MemoryGuard } from '../../containers/memory/memory-guard.ts'
import { CGROUP_ROOT } from '../../host/mount-table.ts'
import { readCgroupInfo } from '../../runtime/oci/cgroup-info.ts'
import { findCgroups } from '../../runtime/operations/cgroup.ts'
import type { Engine } from './engine.ts'
import type { Startup } from './startup.ts'

export function guardMemory(
  { options, base, started }: Startup,
  { runtimes }: Engine,
  containers: NodeContainers,
): void {
  const { mode, limits } = readCgroupInfo()
  if (!limits.has('memory')) return
  const findCgroup = async (pid: number, id: string): Promise<string | undefined> =>
    (await findCgroups(pid, id)).get(mode === 'v2' ? 'unified' : 'memory')
  const evictions = started.use(new Evictions({ ...base, runtimes }, options.dataDirectory))
  const paths = { root: mode === 'v2' ? CGROUP_ROOT : join(CGROUP_ROOT, 'memory'), proc: '/proc' }
  const guard = started.use(new MemoryGuard({ ...base, containers, evictions, findCgroup }, paths))
  started.defer(
    base.events.subscribe(({ type, action }) => {
      if (type === 'container' && action === 'start') guard.onContainerStart()
    }),
  )
}
