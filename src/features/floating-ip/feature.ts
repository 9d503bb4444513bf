/** Loads the code that runs keepalived once this node has a floating address. */
import type { Feature } from '../../daemon/feature.ts'
import { startedAddresses } from '../../host/floating-addresses.ts'
import { hasFloatingLabel } from '../../store/specs/floating-label.ts'
import { PORTS_METHOD, STATES_METHOD, type AddressState } from './methods.ts'
import type { FloatingComponents } from './routes.ts'

const NO_PORTS = { index: 0, serviceVersion: 0, hasLeader: false, addresses: [] }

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
    const servedPorts = (address: string) => swarm.attachment?.servedPorts(address) ?? []
    hooks.onLeave(async () => {
      if (hasInstances()) await (await import('./keepalived.ts')).stopAll(base.clock, dataDirectory)
    })
    const floatingSources = whileMember(({ nodeId, store, mesh, raft, loops }, running, agent) => {
      const isLabelled = (): boolean => hasFloatingLabel(store.get('nodes', nodeId))
      const shared = { runsOn: 'all', subscribe: host.addressWatch.immediate.onChange } as const
      const isYielding = (address: string): boolean => ports.body?.isYielding(address) === true
      const instances = loops.add({
        ...shared,
        name: 'floating addresses',
        wakesOn: ({ id }) => id === nodeId,
        isNeeded: () => isLabelled() || hasInstances(),
        async load(context) {
          const { NodeInstances } = await import('./node-instances.ts')
          const components = { ...base, ...context, store, swarm, isYielding }
          return new NodeInstances(components, { nodeId, dataDirectory })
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
      const onDecision = (): void => instances.wake()
      const ports = loops.add({
        ...shared,
        name: 'floating address ports',
        wakesOn: ({ id }) => id === nodeId,
        isNeeded: isLabelled,
        async load({ signal }) {
          const { PortCheck } = await import('./port-check.ts')
          const own = { raft, servedPorts, pairs: () => agent().controls.pairs() }
          return new PortCheck({ ...base, ...sources, ...own, signal, onDecision })
        },
      })
      mesh.handle(PORTS_METHOD, (request) => ports.body?.answer(request) ?? NO_PORTS)
      // The instances stop first, so that a node keeps yielding while its daemon restarts.
      for (const loop of [ports, check, instances]) running.use(loop)
      return sources
    })
    return { components: { floatingSources } }
  },
}
