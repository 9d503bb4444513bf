/** Connects the agent's standbys to the mesh and to the host. */
import type { PartnerSupport } from '../../agent/standby/interfaces.ts'
import type { Clock } from '../../base/clock.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { NodePairHost } from '../../node/network/pair-host.ts'
import type { Agent } from '../../agent/agent.ts'
import { isHostStopping } from '../../setup/system/host-stopping.ts'

type HostParts = ConstructorParameters<typeof NodePairHost>

/** `hostParts` is called once the network has started. */
export function partnerSupport(
  clock: Clock,
  member: SwarmMember,
  hostParts: () => HostParts,
): PartnerSupport {
  const { nodeId, store, mesh, notices } = member
  let hasFailed = false
  member.onFailure(() => (hasFailed = true))
  const hasStopped = (id: string): boolean => notices.isStopped(id)
  const isOffline = (): boolean => hasFailed
  return {
    mesh,
    async load() {
      const { HostPartnerProbes } = await import('../../node/network/partner-probes.ts')
      const { NodePairHost } = await import('../../node/network/pair-host.ts')
      const probes = new HostPartnerProbes({ clock, nodeId, store, mesh, hasStopped, isOffline })
      return { probes, host: new NodePairHost(...hostParts()) }
    },
  }
}

/** Call it before anything else stops, because the final copies need the whole daemon. */
export async function yieldAtShutdown(agent: Agent | undefined): Promise<void> {
  if (agent === undefined || agent.controls.pairs().length === 0) return
  if (await isHostStopping()) await agent.yieldToStandbys()
}
