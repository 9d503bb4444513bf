/**
 * Lists every node as a target for Prometheus's HTTP service discovery (`http_sd_configs`).
 *
 * A target's address is the one at which the client reached this manager, which is the only address
 * known to work through a NAT, a tunnel or a proxy. No label depends on the manager, so a series
 * continues when another manager takes over. Nodes that are down stay listed, so their `up` is 0.
 */
import { SwarmError } from '../../base/errors.ts'
import { isMetered } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import type { TargetGroup } from './api-types.ts'

export const NODE_METRICS_PATH = '/skein/metrics/nodes'

/** Prometheus offers labels with this prefix for relabelling, and then drops them. */
const META_PREFIX = '__meta_skein_node_'

const HOST_HEADER = /^(?:[\w.-]+|\[[\da-f:.]+\])(?::\d{1,5})?$/i

/** @throws INVALID_ARGUMENT if `host`, the request's Host header, is not an address */
export function scrapeTargets(store: StoreView, host = ''): readonly TargetGroup[] {
  if (!HOST_HEADER.test(host)) {
    throw new SwarmError('INVALID_ARGUMENT', 'header Host: must be HOST or HOST:PORT')
  }
  return store.list('nodes').map((node) => ({
    targets: [host],
    labels: {
      __metrics_path__: `${NODE_METRICS_PATH}/${node.id}`,
      // Host names can change, and machines that were set up from one disk image often share one.
      instance: node.id,
      hostname: node.description.hostname,
      ...metaLabels(node),
    },
  }))
}

/** Meta labels hold the values that can change. In a regular label, a change starts new series. */
function metaLabels(node: Node): Record<string, string> {
  const { Role, Availability, Labels = {} } = node.spec
  const facts = {
    id: node.id,
    role: Role,
    availability: Availability,
    state: node.status.state,
    metered: String(isMetered(node)),
    version: node.description.engineVersion,
  }
  const labels = Object.entries(Labels).map(([name, value]) => [`label_${name}`, value] as const)
  return Object.fromEntries(
    [...Object.entries(facts), ...labels]
      // A worker describes itself, and a value of another type would invalidate the whole list.
      .filter(([, value]) => typeof value === 'string')
      .map(([name, value]) => [META_PREFIX + name.replaceAll(/\W/g, '_'), value]),
  )
}
