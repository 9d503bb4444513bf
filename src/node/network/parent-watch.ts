/**
 * Restores the macvlan and ipvlan interfaces of running tasks. The kernel deletes them with their
 * parent device, which a network manager may create again under the same name.
 */
import { taskNetworking } from '../../agent/task-plan.ts'
import type { RepairWatch } from '../../network/repair/kernel-repairs.ts'
import type { ExtraInterface } from '../../runtime/task-plan.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { KernelComponents } from './kernel-networking.ts'

type Components = Pick<KernelComponents, 'kernel' | 'store' | 'ownTasks'>

export async function watchParents(
  components: Components,
  nodeId: string,
): Promise<RepairWatch | undefined> {
  const { repairs, networks } = components.kernel
  if (repairs === undefined || networks === undefined) return undefined
  const repair = async (): Promise<boolean> => {
    const results = await Promise.allSettled(
      interfacesOfTasks(components, nodeId).map(({ id, extras }) =>
        networks.restoreExtras(id, extras),
      ),
    )
    for (const result of results) if (result.status === 'rejected') throw result.reason
    return results.some((result) => result.status === 'fulfilled' && result.value)
  }
  const isParent = (name: string): boolean =>
    components.store.list('networks').some(({ spec }) => spec.Options?.['parent'] === name)
  return await repairs.watch(
    { subject: "the tasks' macvlan and ipvlan interfaces", repair },
    { sockets: {}, isAffectedBy: (event) => event.type === 'device' && isParent(event.name) },
  )
}

function interfacesOfTasks(
  { store, ownTasks }: Components,
  nodeId: string,
): { readonly id: string; readonly extras: readonly ExtraInterface[] }[] {
  const networkOf = (id: string): Network | undefined => store.get('networks', id)
  const node = store.get('nodes', nodeId)
  return ownTasks.tasks().flatMap((task) => {
    // A task that is being connected or disconnected is left to its executor.
    const isSteady = task.status.state === 'running' && task.desiredState === 'running'
    const { extras } = taskNetworking(task, node, { nameservers: [], networkOf }) ?? {}
    return isSteady && extras !== undefined ? { id: task.id, extras } : []
  })
}
