/** Lets managers ask nodes whether they could run a task. The code is loaded by the first check. */
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { NodeChecks } from '../../control/node-checks.ts'
import type { FeatureNode } from '../../daemon/feature.ts'

const CHECK_METHOD = 'node.check'

/** Serves other managers' checks, and returns the means for this node's own. */
export function serveNodeChecks(
  { base, engine, swarm, api: { containers } }: FeatureNode,
  member: SwarmMember,
): NodeChecks {
  const { mesh } = member
  const checks = new Lazy(async () => {
    const { MemberChecks } = await import('./node-checks/member-checks.ts')
    const services = swarm.attachment
    if (services === undefined) throw new SwarmError('UNAVAILABLE', 'the node is still starting')
    return new MemberChecks({
      ...base,
      ...engine,
      member,
      containers,
      admission: services.admission,
      checkHostPorts: (task) => services.checkHostPorts(task),
      openStream: (nodeId, header, signal) =>
        mesh.openStream(nodeId, CHECK_METHOD, header, { signal }),
    })
  })
  mesh.handleStream(
    CHECK_METHOD,
    async (...request) => await (await checks.get()).serve(...request),
  )
  return {
    rejection: async (...request) => await (await checks.get()).client.rejection(...request),
    volumeUse: async (...request) => await (await checks.get()).client.volumeUse(...request),
  }
}
