/** Keeps a task off the nodes that cannot enforce its network rules. */
import { pluralise } from '../../base/wording.ts'
import type { NodeUsage } from '../plan/node-usage.ts'

interface Requirements {
  readonly networkRule: string | undefined
}

export const networkPolicy = {
  name: 'network-policy',
  isRelevant: ({ networkRule }: Requirements): boolean => networkRule !== undefined,
  accepts: ({ networkRule }: Requirements, { node }: NodeUsage): boolean =>
    networkRule === undefined || node.description.enforcesNetworkRules === true,
  explain: (nodes: number, { requirements }: { readonly requirements: Requirements }): string =>
    `${pluralise(nodes, 'node')} cannot enforce the network rule "${requirements.networkRule}"`,
}
