/** Connects the agent's standbys to the mesh and to the host's network. */
import type { PartnerSupport } from '../../agent/standby/interfaces.ts'
import type { Clock } from '../../base/clock.ts'
import type { SwarmMember } from '../../cluster/member.ts'

export function partnerSupport(
  clock: Clock,
  { nodeId, store, mesh, notices }: SwarmMember,
): PartnerSupport {
  return {
    mesh,
    async loadProbes() {
      const { HostPartnerProbes } = await import('../../node/network/partner-probes.ts')
      const hasStopped = (id: string): boolean => notices.isStopped(id)
      return new HostPartnerProbes({ clock, nodeId, store, mesh, hasStopped })
    },
  }
}
