import type { NodeDescription } from '../../store/tables/nodes.ts'

export interface NodeSupport extends Pick<NodeDescription, 'enforcesNetworkRules' | 'balancer'> {
  readonly executor: { readonly isolation: string }
}

/** Returns why a node cannot enforce network rules, or undefined if it can. */
export function enforcementObstacle(description: NodeSupport): string | undefined {
  const { enforcesNetworkRules, balancer, executor } = description
  if (enforcesNetworkRules === true) return undefined
  if (balancer.name === 'userspace')
    return `it uses the userspace load balancer (${balancer.reason})`
  if (executor.isolation !== 'container') return 'its tasks have no network of their own'
  return "it cannot stop tasks from forging their addresses (run 'skein doctor' there to see why)"
}
