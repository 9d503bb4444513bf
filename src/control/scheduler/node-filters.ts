/** The filters (`filters.ts`) that depend only on the node, not on its tasks. */
import { pluralise } from '../../base/wording.ts'
import { isRemapped, isolationConflict, remapConflict } from '../../store/specs/user-namespace.ts'
import {
  devicesText,
  hostAccessText,
  missingDevices,
  needsHostAccess,
  offersHostAccess,
} from '../../store/tables/node-devices.ts'
import {
  runtimeFor,
  usesAddedRuntime,
  usesBuiltinByDefault,
} from '../../store/tables/node-runtimes.ts'
import { type Node, acceptsNewTasks } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isCanaryNode } from '../model/canaries.ts'
import { meetsPlatforms } from '../model/eligible-nodes.ts'
import { isAtSite } from '../model/site-slots.ts'
import { isSingle } from '../model/task-state.ts'
import { formatVolumes, persistentMounts, volumeNames } from '../model/task-volumes.ts'
import type { NodeUsage } from '../plan/node-usage.ts'
import { isForeignVolume } from '../volumes/reported-volumes.ts'
import type { Filter, TaskRequirements } from './requirements.ts'

export const devices: Filter = {
  name: 'device',
  isRelevant: ({ task }) => task.spec.RunOptions?.devices !== undefined,
  accepts: ({ task }, { node }) => !lacksDevices(task, node),
  explain(nodes, { requirements: { task }, usages }) {
    const missing = usages.flatMap(({ node }) => missingDevices(task.spec, node.description))
    return `${devicesText([...new Set(missing)].toSorted())} not found on ${nodeCount(nodes)}`
  },
}

export const disk: Filter = {
  name: 'disk',
  accepts: (_requirements, { node }) => node.description.isDiskFull !== true,
  explain: (nodes) => `the disk is full on ${nodeCount(nodes)}`,
}

export const STATIC_FILTERS: readonly Filter[] = [
  {
    name: 'site',
    isRelevant: ({ task }) => task.site !== undefined,
    accepts: ({ task }, { node }) => isAtSite(node, task.site),
    explain: (nodes, { requirements: { task } }) => `${nodeCount(nodes)} not at site ${task.site}`,
  },
  {
    name: 'availability',
    accepts: (_requirements, { node }) => acceptsNewTasks(node),
    explain: (nodes) => `${nodeCount(nodes)} not available for new tasks`,
  },
  // The node cannot give tasks their own filesystem.
  {
    name: 'runtime',
    accepts: ({ task }, { node: { description } }) =>
      !usesBuiltinByDefault(task.spec, description) ||
      description.executor.name !== 'none' ||
      description.executor.needs !== undefined,
    explain: (nodes) => `${nodeCount(nodes)} cannot run tasks (run 'skein info' there to see why)`,
  },
  // The node lacks the runtime that the service or the node's operator has chosen.
  {
    name: 'runtime-class',
    accepts: ({ task }, { node: { description } }) =>
      usesBuiltinByDefault(task.spec, description) ||
      (runtimeFor(task.spec, description)?.state ?? 'failed') !== 'failed',
    explain(nodes, { requirements: { task } }) {
      const name = task.spec.RunOptions?.runtime
      const subject = name === undefined ? 'the default runtime' : `runtime "${name}"`
      return `${subject} is not available on ${nodeCount(nodes)}`
    },
  },
  // A node without a container runtime runs tasks only if its operator has opted in to weaker
  // isolation. Services that predate the upgrade are exempt.
  ...(['chroot', 'copy'] as const).map((level): Filter => ({
    name: 'isolation',
    accepts({ task, predatesUpgrade }, { node }) {
      const { name, needs } = node.description.executor
      if (needs === level && usesAddedRuntime(task.spec, node.description)) return true
      return needs !== level || (predatesUpgrade && name !== 'none')
    },
    explain: (nodes) =>
      `${nodeCount(nodes)} cannot run containers: install crun and conmon there, or allow weaker ` +
      `isolation with 'skein daemon --isolation ${level}'`,
  })),
  {
    name: 'user-namespace',
    accepts: (requirements, { node }) => remapObstacle(requirements, node) === undefined,
    explain(nodes, { requirements, usages }) {
      const [reason = ''] = usages.flatMap(({ node }) => remapObstacle(requirements, node) ?? [])
      return `cannot remap users on ${nodeCount(nodes)}: ${reason}`
    },
  },
  {
    name: 'canary',
    isRelevant: ({ trial }) => trial !== undefined,
    accepts: ({ trial }, { node }) => trial === undefined || isCanaryNode(trial, node),
    explain: (nodes) => `the update is not promoted to ${nodeCount(nodes)}`,
  },
  {
    name: 'constraint',
    isRelevant: ({ task }) => (task.spec.Placement?.Constraints ?? []).length > 0,
    accepts: (requirements, { node }) => requirements.meetsConstraints(node),
    explain: (nodes) => `scheduling constraints not satisfied on ${nodeCount(nodes)}`,
  },
  {
    name: 'platform',
    accepts: ({ task, features }, { node }) => meetsPlatforms(task, node, features),
    explain: (nodes) => `unsupported platform on ${nodeCount(nodes)}`,
  },
  // Nothing on an encrypted network may be sent in clear text.
  {
    name: 'encryption',
    isRelevant: ({ isEncrypted }) => isEncrypted,
    accepts: ({ isEncrypted }, { node }) => !isEncrypted || node.description.encrypts === true,
    explain: (nodes) =>
      `${nodeCount(nodes)} cannot be on encrypted networks (run 'skein doctor' there to see why)`,
  },
  {
    name: 'network-policy',
    isRelevant: ({ networkRule }) => networkRule !== undefined,
    accepts: ({ networkRule }, { node }) =>
      networkRule === undefined || node.description.enforcesNetworkRules === true,
    explain: (nodes, { requirements }) =>
      `${nodeCount(nodes)} cannot enforce the network rule "${requirements.networkRule}"`,
  },
  // A `single` task could outlive its lease on the node.
  {
    name: 'keeper',
    isRelevant: ({ task }) => task.partition !== undefined,
    accepts: ({ task }, { node }) => !isSingle(task) || node.description.enforcesLeases === true,
    explain: (nodes) =>
      `${nodeCount(nodes)} cannot enforce skein.partition=single (run 'skein doctor' there to see why)`,
  },
  // Other filters reject a missing or broken runtime, and the node checks one that is untried.
  {
    name: 'host-access',
    isRelevant: ({ task }) => needsHostAccess(task.spec),
    accepts({ task: { spec } }, { node }) {
      const runtime = needsHostAccess(spec) ? runtimeFor(spec, node.description) : undefined
      return runtime?.state !== 'ready' || offersHostAccess(runtime)
    },
    explain: (nodes, { requirements: { task } }) =>
      `the runtime on ${nodeCount(nodes)} cannot ${hostAccessText(task.spec)}`,
  },
  devices,
  disk,
  {
    name: 'site-data',
    isRelevant: ({ task }) => task.site !== undefined,
    accepts: (requirements, usage) => foreignVolumes(requirements, usage).length === 0,
    explain(nodes, { requirements, usages }) {
      const names = new Set(usages.flatMap((usage) => foreignVolumes(requirements, usage)))
      return `another site's data is in ${formatVolumes([...names])} on ${nodeCount(nodes)}`
    },
  },
]

export function lacksDevices({ spec }: Pick<Task, 'spec'>, { description }: Node): boolean {
  return spec.RunOptions?.devices !== undefined && missingDevices(spec, description).length > 0
}

/** Returns why the node cannot remap the task, if it would have to. */
export function remapObstacle(
  { task: { spec }, isOnHostNetwork }: Pick<TaskRequirements, 'task' | 'isOnHostNetwork'>,
  { description }: Node,
): string | undefined {
  if (!isRemapped(spec, description.remapsByDefault)) return undefined
  return (
    remapConflict(spec, { ...spec.RunOptions, isOnHostNetwork }) ??
    isolationConflict(runtimeFor(spec, description)?.isolation) ??
    description.remapProblem
  )
}

function foreignVolumes({ task, store }: TaskRequirements, { node }: NodeUsage): string[] {
  if (task.site === undefined || !isAtSite(node, task.site)) return []
  const names = volumeNames(store, { ...task, nodeId: node.id }, persistentMounts(task.spec))
  return names.filter((name) => isForeignVolume(store, node.id, name))
}

function nodeCount(nodes: number): string {
  return pluralise(nodes, 'node')
}
