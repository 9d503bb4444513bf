/** Matches the limitations that nodes report with what services need. */
import { byName } from '../../base/wording.ts'
import { JOURNALD } from '../../store/specs/log-driver.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { limitationsOf } from '../../store/tables/node-limitations.ts'
import type { Limitation, ServiceNeed } from '../../store/tables/node-limitations.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { WARNING_NAMES_MAX, namedList } from '../model/messages.ts'
import { overlaysOf } from './network-warnings.ts'
import { enforcedRule, networkRules } from '../../policy/network/restrictions.ts'
import { serviceWorkload } from '../../policy/workload.ts'

export interface ServiceNeeds {
  /** The service's requirements for the nodes that run its tasks. */
  readonly ofOwnNodes: readonly ServiceNeed[]
  /** What it needs from every node, because each one serves the ports of the routing mesh. */
  readonly ofAllNodes: readonly ServiceNeed[]
}

export function serviceNeeds(store: StoreView, spec: ServiceSpec): ServiceNeeds {
  const { Resources: resources = {} } = spec.TaskTemplate
  const { MemoryBytes: memory = 0, NanoCPUs: cpus = 0, Pids: pids = 0 } = resources.Limits ?? {}
  const ports = spec.EndpointSpec?.Ports ?? []
  const logDriver = spec.TaskTemplate.LogDriver ?? store.cluster()?.spec.TaskDefaults?.LogDriver
  const uses: readonly (readonly [ServiceNeed, boolean])[] = [
    ['tasks', true],
    ['published-ports', ports.length > 0],
    ['overlay-networks', overlaysOf(store, spec).length > 0],
    ['network-rules', enforcedRule(networkRules(store), serviceWorkload(spec)) !== undefined],
    ['memory-limit', memory > 0],
    ['swap-limit', (resources.SwapBytes ?? -1) >= 0],
    ['swappiness', (resources.MemorySwappiness ?? -1) >= 0],
    ['cpu-limit', cpus > 0],
    ['pids-limit', pids > 0],
    [JOURNALD, logDriver?.Name === JOURNALD],
  ]
  return {
    ofOwnNodes: uses.flatMap(([need, isUsed]) => (isUsed ? [need] : [])),
    ofAllNodes: ports.some(({ PublishMode }) => PublishMode !== 'host') ? ['published-ports'] : [],
  }
}

export function affectsAny({ affects }: Limitation, needs: readonly ServiceNeed[]): boolean {
  return affects.some((need) => needs.includes(need))
}

/** Warns about the limitations of the nodes that could run the service or serve its ports. */
export function limitationWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const { ofOwnNodes, ofAllNodes } = serviceNeeds(store, spec)
  const needsOf = (node: Node): readonly ServiceNeed[] =>
    node.spec.Availability !== 'drain' && meetsPlacement(spec.TaskTemplate, node)
      ? ofOwnNodes
      : ofAllNodes
  const found = store.list('nodes').flatMap((node) =>
    limitationsOf(node.description)
      .filter((limitation) => !limitation.isFailure && affectsAny(limitation, needsOf(node)))
      .map(({ message, advice }) => ({ node, text: `${message}; ${advice}` })),
  )
  return [...Map.groupBy(found, ({ text }) => text)].map(([text, group]) => {
    const names = group.map(({ node }) => node.description.hostname).toSorted(byName)
    return `${namedList('node', names, WARNING_NAMES_MAX)}: ${text}`
  })
}
