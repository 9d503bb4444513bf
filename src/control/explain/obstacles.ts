/**
 * Describes why the scheduler's filters reject a node, with the numbers and values involved, and
 * lists the changes that might remove each obstacle. The filters alone decide whether a node is
 * rejected. A filter that has no description here is shown with its own message.
 */
import { enforcementObstacle } from '../../policy/network/node-support.ts'
import { hostAccessText, missingDevices } from '../../store/tables/node-devices.ts'
import { nodeRuntimes, runtimeFor, runtimeNameFor } from '../../store/tables/node-runtimes.ts'
import { nameList, pluralise } from '../../base/wording.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { shouldRun } from '../model/task-state.ts'
import {
  intendedLabelKey,
  propertyReader,
  type Constraint,
  meetsConstraintExpressions,
  parseConstraint,
} from '../model/constraints.ts'
import { rejectingFilters } from '../scheduler/filters.ts'
import { hostPortKeys } from '../plan/node-usage.ts'
import { remapObstacle } from '../scheduler/node-filters.ts'
import type { TaskRequirements } from '../scheduler/requirements.ts'
import { portText, type Change } from './changes.ts'
import type { NodeLoad } from './node-load.ts'
import { slotName } from '../../store/task-names.ts'
import { reservationsOf, totalHeld, type Resource } from './resources.ts'

/** One reason why a node cannot run a task. */
export interface Obstacle {
  /** The name of the filter. */
  readonly filter: string
  readonly text: string
  /** Alternative ways to remove the obstacle. */
  readonly remedies: readonly Remedy[]
}

export interface Remedy {
  readonly change: Change
  /** How much the change asks of the operator, on the scale of {@link EFFORT}. */
  readonly effort: number
  /**
   * For a change with an amount, the most drastic amount that is possible. The change itself has
   * the least drastic one that might help.
   */
  readonly amountLimit?: number
}

/** Orders the suggestions. A change with an amount adds up to 1 for the share that is missing. */
export const EFFORT = {
  /** A command that changes one node. */
  nodeSetting: 1,
  /** Lowering a reservation or raising a limit. */
  amount: 1.5,
  /** Giving up a rule, or moving another service. */
  rule: 2.75,
  /** Work on a machine or an image. */
  manual: 4,
  hardware: 8,
  dataLoss: 16,
} as const

const NODE_LABELS = 'node.labels.'

interface Rejected extends NodeLoad {
  readonly requirements: TaskRequirements
}

type Finding = Omit<Obstacle, 'filter'>

/** Returns everything that keeps the task off the node, or nothing if the node accepts it. */
export function findObstacles(requirements: TaskRequirements, load: NodeLoad): Obstacle[] {
  const { usage } = load
  return rejectingFilters(requirements, usage).flatMap((filter) => {
    const findings = DESCRIPTIONS[filter.name]?.({ ...load, requirements }) ?? []
    if (findings.length > 0) return findings.map((found) => ({ ...found, filter: filter.name }))
    const text = filter.explain(1, { requirements, usages: [usage] }).replace('1 node', 'the node')
    return [{ filter: filter.name, text, remedies: [] }]
  })
}

const DESCRIPTIONS: Readonly<Record<string, (rejected: Rejected) => readonly Finding[]>> = {
  availability,
  disk,
  runtime,
  'runtime-class': runtimeClass,
  isolation,
  'user-namespace': userNamespace,
  resources,
  constraint: constraints,
  platform,
  encryption,
  'network-policy': networkPolicy,
  'host-access': hostAccess,
  device: devices,
  'host-port': hostPorts,
  'max-replicas': maxReplicas,
  address,
}

function finding(text: string, change: Change, effort: number): Finding {
  return { text, remedies: [{ change, effort }] }
}

function availability({ node }: Rejected): Finding[] {
  const { status, spec } = node
  const state = status.state === 'down' ? 'is down' : 'has not reported to the leader yet'
  const offline = `the node ${state}${status.message === '' ? '' : ` (${status.message})`}`
  const inactive = `the node is ${spec.Availability === 'drain' ? 'drained' : 'paused'}`
  return [
    status.state !== 'ready' && finding(offline, { type: 'recover', node }, EFFORT.rule),
    spec.Availability !== 'active' &&
      finding(inactive, { type: 'activate', node }, EFFORT.nodeSetting),
  ].filter((found) => found !== false)
}

function disk({ node }: Rejected): Finding[] {
  return [finding('the disk is full on the node', { type: 'free-disk', node }, EFFORT.amount)]
}

function runtime({ node }: Rejected): Finding[] {
  return [{ text: `cannot run tasks: ${node.description.executor.reason}`, remedies: [] }]
}

function runtimeClass({ requirements: { task }, node }: Rejected): Finding[] {
  const name = runtimeNameFor(task.spec, node.description)
  const problem = runtimeFor(task.spec, node.description)?.problem
  const offered = nodeRuntimes(node.description).map((other) => other.name)
  const text =
    problem === undefined
      ? `has no runtime "${name}" (it has ${offered.join(', ') || 'none'})`
      : `runtime "${name}" does not work: ${problem}`
  const change = { type: 'add-runtime', node, name, isBroken: problem !== undefined } as const
  return [finding(text, change, change.isBroken ? EFFORT.rule : EFFORT.manual)]
}

function userNamespace({ requirements, node }: Rejected): Finding[] {
  const isAsked = requirements.task.spec.RunOptions?.userns === 'remap'
  const subject = isAsked ? 'cannot remap users' : 'remaps users by default'
  return [{ text: `${subject}: ${remapObstacle(requirements, node)}`, remedies: [] }]
}

function isolation({ node }: Rejected): Finding[] {
  const { needs, reason } = node.description.executor
  const text = `cannot run containers (${reason}), and its daemon lacks --isolation ${needs}`
  return [finding(text, { type: 'install-runtime', node }, EFFORT.manual)]
}

/** Formats `free` like `needed`, but exactly if rounding would make them look equal. */
function comparableText(resource: Resource, free: number, needed: number): string {
  const amount = Math.max(0, free)
  const [rounded, neededText] = [resource.roundedText(amount), resource.amountText(needed)]
  const mayRound = neededText === resource.roundedText(needed) && rounded !== neededText
  return mayRound ? rounded : resource.amountText(amount)
}

function resources({ requirements, node, tasks }: Rejected): Finding[] {
  const others = tasks.filter(({ serviceId }) => serviceId !== requirements.task.serviceId)
  return reservationsOf(requirements).flatMap(({ resource, needed }) => {
    const { step } = resource
    const total = resource.totalOf(node.description.resources)
    const free = total - totalHeld(resource, tasks)
    if (needed <= free) return []
    const effort = EFFORT.amount + Math.min(1, (needed - free) / needed)
    const lower = Math.ceil(needed / step - 1) * step
    const remedies: Remedy[] = [
      { change: { type: 'reserve', resource, amount: lower }, effort, amountLimit: 0 },
    ]
    const amount = Math.ceil((needed - free) / step) * step
    const amountLimit = Math.floor(totalHeld(resource, others) / step) * step
    if (amount <= amountLimit) {
      remedies.unshift({ change: { type: 'free', node, resource, amount }, effort, amountLimit })
    }
    const freeText = `${comparableText(resource, free, needed)} of ${resource.roundedText(total)}`
    const supply = total === 0 ? 'the node has none' : `${freeText} free`
    return { text: `needs ${resource.text(needed)}, ${supply}`, remedies }
  })
}

function constraints({ requirements, node }: Rejected): Finding[] {
  const expressions = new Set(requirements.task.spec.Placement?.Constraints ?? [])
  return [...expressions].flatMap((expression) => {
    const remove = { type: 'remove-constraint', expression } as const
    const constraint = parseConstraint(expression)
    if (typeof constraint === 'string')
      return finding(`${expression} is invalid`, remove, EFFORT.rule)
    if (meetsConstraintExpressions([expression], node)) return []
    return {
      text: `needs ${expression}, but ${actualValue(constraint, node)}`,
      remedies: [...labelRemedies(constraint, node), { change: remove, effort: EFFORT.rule }],
    }
  })
}

function actualValue({ key }: Constraint, node: Node): string {
  const actual = key.toLowerCase() === 'node.ip' ? node.advertiseHost : propertyReader(key)(node)
  if (actual === '') return 'the label is not set'
  if (actual !== undefined) return `it is ${JSON.stringify(actual)}`
  return `the key is unknown and never matches (for a label, write ${intendedLabelKey(key)})`
}

function labelRemedies({ key: fullKey, operator, value }: Constraint, node: Node): Remedy[] {
  const actual = propertyReader(fullKey)(node)
  if (actual === undefined || !fullKey.toLowerCase().startsWith(NODE_LABELS)) return []
  const key = fullKey.slice(NODE_LABELS.length)
  const change = { type: 'label', node, key, value: operator === '==' ? value : undefined } as const
  // A label that has another value was set on purpose.
  return [{ change, effort: actual === '' ? EFFORT.nodeSetting : EFFORT.manual }]
}

function platform({ requirements: { task }, node }: Rejected): Finding[] {
  const supported = (task.spec.Placement?.Platforms ?? task.spec.ImagePlatforms ?? []).map(
    ({ OS, Architecture }) => `${OS || 'any'}/${Architecture || 'any'}`,
  )
  const { platform: own } = node.description
  const text =
    `the image is for ${nameList([...new Set(supported)], 4)}, ` +
    `but the node is ${own.os}/${own.architecture}`
  return [finding(text, { type: 'add-platform', platform: own }, EFFORT.manual)]
}

function encryption({ node }: Rejected): Finding[] {
  const text = 'the service is on an encrypted network, but the node cannot encrypt'
  return [finding(text, { type: 'enable-encryption', node }, EFFORT.manual)]
}

function networkPolicy({ requirements: { networkRule }, node }: Rejected): Finding[] {
  const reason = enforcementObstacle(node.description)
  return [{ text: `cannot enforce the network rule "${networkRule}": ${reason}`, remedies: [] }]
}

function hostAccess({ requirements: { task }, node }: Rejected): Finding[] {
  const name = runtimeNameFor(task.spec, node.description)
  return [{ text: `runtime "${name}" cannot ${hostAccessText(task.spec)}`, remedies: [] }]
}

function devices({ requirements: { task }, node }: Rejected): Finding[] {
  return missingDevices(task.spec, node.description).map((path) =>
    finding(`has no device ${path}`, { type: 'plug-in', node, path }, EFFORT.manual),
  )
}

function hostPorts({ requirements, node, tasks }: Rejected): Finding[] {
  return requirements.hostPorts.flatMap((port) => {
    const holder = tasks.find((task) => hostPortKeys(task).includes(port))
    if (holder === undefined) return []
    const text = `port ${portText(port)} is in use by ${holderName(holder)}`
    // Stopping one replica to start another gains nothing.
    if (holder.serviceId === requirements.task.serviceId) return { text, remedies: [] }
    return finding(text, { type: 'free-port', node, port }, EFFORT.rule)
  })
}

/** Names a task that takes up room on a node. */
export function holderName(task: Task): string {
  const name = task.slot === 0 ? task.serviceName : slotName(task)
  return shouldRun(task) ? name : `${name} (stopping)`
}

function maxReplicas({ requirements: { task }, usage }: Rejected): Finding[] {
  const count = usage.replicaCount(task.serviceId)
  const limit = task.spec.Placement?.MaxReplicas
  const change = { type: 'max-replicas', amount: count + 1 } as const
  return [
    {
      text: `has ${pluralise(count, 'replica')}, and the limit is ${limit} per node`,
      remedies: [{ change, effort: EFFORT.amount, amountLimit: 2 ** 20 }],
    },
  ]
}

function address({ node, usage }: Rejected): Finding[] {
  const text = `all ${usage.heldAddresses.size} container addresses in ${node.subnet} are in use`
  return [{ text, remedies: [] }]
}
