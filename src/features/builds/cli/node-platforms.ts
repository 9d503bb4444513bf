/** Works out which platforms an image needs in order to run on a swarm's nodes. */
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import { meetsConstraintExpressions } from '../../../control/model/constraints.ts'
import { formatPlatform, normalisePlatform } from '../../../image/oci/platform.ts'

/** Converts a kernel's name for an architecture, such as `x86_64` or `armv7l`. */
export function platformOf(machine: string): string {
  const [, variant] = /^arm(v\d)/.exec(machine) ?? []
  const architecture = variant === undefined ? machine : 'arm'
  return formatPlatform(normalisePlatform({ os: 'linux', architecture, variant }))
}

/**
 * Returns the platforms of the nodes that meet a service's constraints. Nodes that are down or
 * drained count too, or else an outage would change the image and restart the service.
 */
export function eligiblePlatforms(
  nodes: readonly NodeJson[],
  constraints: readonly string[],
): string[] {
  return nodes.flatMap(({ ID: id, Spec: spec, Status, Description }) => {
    const { OS: os, Architecture: architecture } = Description.Platform
    const description = {
      hostname: Description.Hostname,
      platform: { os, architecture },
      engineLabels: Description.Engine.Labels,
    }
    const node = { id, spec, description, advertiseHost: Status.Addr }
    // A node that is still joining has not described itself.
    const isEligible = architecture !== '' && meetsConstraintExpressions(constraints, node)
    return isEligible ? [platformOf(architecture)] : []
  })
}
