/**
 * Loads the code that runs keepalived once this node has a floating address.
 *
 * VRRP elects the holder, and the store has only the label. A lease from the leader would rule out
 * two holders, but would lose the address together with the quorum.
 *
 * A node that has missed a change yields the address (`ranking.ts`) instead of catching up from its
 * neighbours. Log entries are not signed, so a worker that relayed them could forge them. A worker
 * that lies about its ports gains only the address, which VRRP lets it claim anyway.
 *
 * Known weaknesses:
 * - VRRP backups have equal timers, so several can hold the address for a moment.
 * - A firewall that blocks VRRP is noticed only once it causes two holders.
 * - If the holder fails while several backups are outranked, the address may move twice.
 * - A backup cannot detect that another program has a port that is published only on the address.
 * - A holder whose daemon stays down yields even if only it serves a port in host mode, unless that
 *   service has a standby.
 */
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
    kinds: [
      // The node's `skein.floating-ip` label is malformed, names a node's own address, or is
      // ignored. → Correct or remove the label, or upgrade the node, as the advice says.
      'floating-ip-unusable',
    ],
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
