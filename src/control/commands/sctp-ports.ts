/**
 * Checks published SCTP ports, which the kernel can balance but the userspace balancer cannot.
 * Based on what the nodes report, a port is rejected if no node could serve it. Otherwise the user
 * is warned about the nodes that cannot serve it.
 */
import { SwarmError } from '../../base/errors.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'

/** Maximum number of nodes named in a warning. The rest are only counted. */
const NAMES_MAX = 5

/**
 * Returns a warning for each SCTP port that some nodes cannot serve.
 * @throws FAILED_PRECONDITION if the spec has an SCTP port and no node could serve it
 */
export function sctpWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const ports = (spec.EndpointSpec?.Ports ?? []).filter(({ Protocol }) => Protocol === 'sctp')
  if (ports.length === 0) return []
  const nodes = store.list('nodes')
  const userspaceNodes = nodes.filter(
    ({ description }) => description.balancer.name === 'userspace',
  )
  return ports.flatMap(({ PublishedPort: published, TargetPort: target }) => {
    if (userspaceNodes.length === 0) return []
    const port = `port ${published ?? target}/sctp`
    if (userspaceNodes.length === nodes.length) {
      const problem = 'no node uses a kernel balancer, which SCTP requires'
      throw new SwarmError(
        'FAILED_PRECONDITION',
        `${port}: ${problem}; run skein doctor to see why`,
      )
    }
    const names = userspaceNodes.slice(0, NAMES_MAX).map(({ description }) => description.hostname)
    const more =
      userspaceNodes.length > NAMES_MAX ? ` and ${userspaceNodes.length - NAMES_MAX} more` : ''
    const hosts = `${names.join(', ')}${more}`
    return [`${port}: not served on ${hosts}, where the userspace balancer is in use`]
  })
}
