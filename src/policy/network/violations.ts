/** Finds the services for which network rules cannot be enforced. This module is pure. */
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { NetworkRule } from '../../store/tables/policy.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isSelected, serviceWorkload, type Violation } from '../workload.ts'
import { enforcementObstacle, type NodeSupport } from './node-support.ts'
import { isTarget } from './restrictions.ts'
import { limitationsOf } from '../../store/tables/node-limitations.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { isSubnetBridge } from '../../store/tables/networks.ts'

/** Traffic on these kinds of network does not pass through the node's firewall for tasks. */
const UNFILTERED_DRIVERS: ReadonlySet<string> = new Set([
  'host',
  'macvlan',
  'ipvlan',
  'node-local',
  'shared',
])

interface NetworkKind {
  readonly name: string
  readonly driver: string
}

/**
 * Returns a violation for each rule that restricts a service on a host, macvlan or ipvlan network,
 * or that admits connections from a service on the host network. Networks may be given by name.
 */
export function networkViolations(
  store: Pick<StoreView, 'list'>,
  rules: readonly NetworkRule[],
  spec: ServiceSpec,
): Violation[] {
  if (rules.length === 0) return []
  const workload = serviceWorkload(spec)
  const { Networks: taskNetworks } = spec.TaskTemplate
  const list = taskNetworks === undefined ? 'Networks' : 'TaskTemplate.Networks'
  return (taskNetworks ?? spec.Networks ?? []).flatMap(({ Target: target }, index) => {
    const { name, driver } = describeNetwork(store, target, spec.TaskTemplate)
    if (!UNFILTERED_DRIVERS.has(driver)) return []
    const field = `${list}[${index}].Target`
    const network = networkText({ name, driver })
    return rules.flatMap((rule): Violation[] => {
      if (isTarget(rule, workload)) {
        const advice = 'use an overlay network, or exclude the service with "except"'
        const reason = `traffic on ${network} cannot be filtered; ${advice}`
        return [{ rule: rule.name, mode: rule.mode, field, reason }]
      }
      if (driver !== 'host' || !isSelected(rule.from, workload)) return []
      // The rule still works for the other services of a stack, so that case is only a warning.
      const mode = rule.from?.services?.includes(spec.Name) === true ? rule.mode : 'warn'
      const reason =
        `"from" cannot admit a service on ${network}, because its connections look like the ` +
        "node's own; use an overlay network, or connect to a published port"
      return [{ rule: rule.name, mode, field, reason }]
    })
  })
}

/**
 * Returns a violation for each rule and each node that runs a task of the service but cannot
 * enforce the rule. Either the task is older than the rule, or the node has failed to apply it.
 */
export function unenforcedViolations(
  store: Pick<StoreView, 'get' | 'find'>,
  rules: readonly NetworkRule[],
  { id, spec }: Service,
): Violation[] {
  const matching = rules.filter((rule) => isTarget(rule, serviceWorkload(spec)))
  if (matching.length === 0) return []
  const running = store.find('tasks', 'serviceId', id).filter(({ status, desiredState }) => {
    return desiredState === 'running' && ['starting', 'running'].includes(status.state)
  })
  return [...new Set(running.map(({ nodeId }) => nodeId))].flatMap((nodeId) => {
    const description = store.get('nodes', nodeId)?.description
    const obstacle = description && (enforcementObstacle(description) ?? ruleFailure(description))
    if (description === undefined || obstacle === undefined) return []
    const { hostname } = description
    const reason = `a task runs on ${hostname}, which cannot enforce the rule: ${obstacle}`
    return matching.map(({ name, mode }) => ({ rule: name, mode, field: 'NodeID', reason }))
  })
}

function ruleFailure(description: NodeDescription): string | undefined {
  return limitationsOf(description).find(({ affects }) => affects.includes('network-rules'))
    ?.message
}

/** Returns a violation if a node cannot enforce the rule for one of its tasks. */
export function taskViolation(
  store: Pick<StoreView, 'list'>,
  { name: rule, mode }: NetworkRule,
  { task, node }: { readonly task: Pick<Task, 'networks' | 'spec'>; readonly node: NodeSupport },
): Violation | undefined {
  const unfiltered = (task.networks ?? [])
    .map(({ networkId }) => describeNetwork(store, networkId, task.spec))
    .find(({ driver }) => UNFILTERED_DRIVERS.has(driver))
  if (unfiltered !== undefined) {
    const reason = `traffic on ${networkText(unfiltered)} cannot be filtered`
    return { rule, mode, field: 'TaskTemplate.Networks', reason }
  }
  const obstacle = enforcementObstacle(node)
  if (obstacle === undefined) return undefined
  return { rule, mode, field: 'NodeID', reason: `the node cannot enforce the rule: ${obstacle}` }
}

function networkText({ name, driver }: NetworkKind): string {
  return driver === 'host' ? 'the host network' : `the ${driver} network ${name}`
}

function describeNetwork(
  store: Pick<StoreView, 'list'>,
  target: string,
  { RunOptions }: TaskSpec,
): NetworkKind {
  const owner = RunOptions?.networkOwner
  if (owner !== undefined) return { name: `of service ${owner}`, driver: 'shared' }
  if (['host', 'none', 'bridge'].includes(target)) return { name: target, driver: target }
  const networks = store.list('networks').filter(({ isRemoved }) => isRemoved !== true)
  const found =
    networks.find(({ id }) => id === target) ??
    networks.find(({ spec }) => spec.Name === target) ??
    networks.find(({ id }) => id.startsWith(target))
  const driver = found && isSubnetBridge(found) ? 'node-local' : (found?.spec.Driver ?? '')
  return { name: found?.spec.Name ?? target, driver }
}
