/** Loads the code that runs keepalived once this node has a floating address. */
import type { Feature } from '../../daemon/feature.ts'
import { startedAddresses } from '../../host/floating-addresses.ts'
import { hasFloatingLabel } from '../../store/specs/floating-label.ts'
import { STATES_METHOD, type AddressState } from './methods.ts'
import type { FloatingComponents } from './routes.ts'

export const floatingIp: Feature<FloatingComponents> = {
  routes: [
    { areas: ['skein/floating-ips'], load: async () => (await import('./routes.ts')).routes },
  ],
  problems: {
    kinds: ['floating-ip-unusable'],
    load: async (store) =>
      store.list('nodes').some(hasFloatingLabel)
        ? (await import('./problems.ts')).labelProblems
        : () => [],
  },
  open({ base, options: { dataDirectory }, host, swarm, hooks, whileMember }) {
    const hasInstances = (): boolean => startedAddresses(dataDirectory).length > 0
    hooks.onLeave(async () => {
      if (hasInstances()) await (await import('./keepalived.ts')).stopAll(base.clock, dataDirectory)
    })
    const floatingSources = whileMember(({ nodeId, store, mesh, loops }, running) => {
      const isLabelled = (): boolean => hasFloatingLabel(store.get('nodes', nodeId))
      const shared = { runsOn: 'all', subscribe: host.addressWatch.immediate.onChange } as const
      const instances = loops.add({
        ...shared,
        name: 'floating addresses',
        wakesOn: ({ id }) => id === nodeId,
        isNeeded: () => isLabelled() || hasInstances(),
        async load(context) {
          const { NodeInstances } = await import('./node-instances.ts')
          return new NodeInstances({ ...base, ...context, store, swarm }, { nodeId, dataDirectory })
        },
      })
      const ownStates = (): AddressState[] => instances.body?.states() ?? []
      mesh.handle(STATES_METHOD, ownStates)
      const sources = { nodeId, store, mesh, ownStates }
      const check = loops.add({
        ...shared,
        name: 'floating address checks',
        wakesOn: ({ id }) => id === nodeId,
        isNeeded: isLabelled,
        async load({ signal }) {
          const { HolderCheck } = await import('./holder-check.ts')
          return new HolderCheck({ ...base, ...sources, signal })
        },
      })
      running.use(instances)
      running.use(check)
      return sources
    })
    return { components: { floatingSources } }
  },
}
