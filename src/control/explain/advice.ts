/** Turns a suggestion into advice: what to do, the commands that do it, and its side effects. */
import { nameList, pluralise, shellWord } from '../../base/wording.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isGlobal, isJob } from '../model/service-mode.ts'
import { meetsConstraintExpressions } from '../model/constraints.ts'
import { shouldRun } from '../model/task-state.ts'
import { buildRequirements } from '../scheduler/requirements.ts'
import { changeFlags, changeText, changedLoad, isNodeChange, isServiceChange } from './changes.ts'
import type { Change, NodeChange } from './changes.ts'
import { groupTasks, nextTask } from './demands.ts'
import { holderName } from './obstacles.ts'
import { reservationsOf } from './resources.ts'
import type { Suggestion } from './suggestions.ts'
import { applyChanges, countPlaced, type Situation } from './trial.ts'

/** The search for competing services stops once it has found this many. */
const RIVALS_MAX = 3

export interface Advice extends Suggestion {
  readonly text: string
  /** Commands for those of the changes that a command can make. */
  readonly commands: readonly string[]
  /** Side effects, and facts that help to make the change. */
  readonly notes: readonly string[]
  /** Other services that could take the room before this one does. */
  readonly rivals: readonly string[]
}

export function advise(situation: Situation, suggestion: Suggestion): Advice {
  const { changes } = suggestion
  const rivals = findRivals(situation, changes)
  const notes = [
    ...changes.filter(isNodeChange).flatMap((change) => nodeNotes(situation, change)),
    ...serviceNotes(situation, changes),
    ...(rivals.length === 0 ? [] : [`${nameList(rivals)} may take the room first`]),
  ]
  const text = nameList(changes.map(changeText), changes.length)
  return { ...suggestion, text, commands: commandsFor(situation, changes), notes, rivals }
}

/** All node changes of a suggestion are for the same node. */
function commandsFor(situation: Situation, changes: readonly Change[]): string[] {
  const node = changes.find(isNodeChange)?.node
  const nodeChanges = changes.filter(isNodeChange)
  return [
    ...(node ? updateCommand('node', nodeChanges, nodeReference(situation, node)) : []),
    ...updateCommand('service', changes.filter(isServiceChange), situation.service.spec.Name),
  ]
}

function updateCommand(kind: string, changes: readonly Change[], name: string): string[] {
  const flags = changes.flatMap(changeFlags)
  if (flags.length === 0) return []
  return [`skein ${kind} update ${[...flags, name].map(shellWord).join(' ')}`]
}

/** Returns the hostname, or the ID if the hostname is ambiguous or awkward to type. */
function nodeReference({ loads }: Situation, { id, description: { hostname } }: Node): string {
  const isShared = loads.some(({ node }) => {
    return node.id !== id && [node.description.hostname, node.spec.Name].includes(hostname)
  })
  return isShared || !/^\w[\w.-]*$/.test(hostname) ? id : hostname
}

function nodeNotes({ plan, service, loads }: Situation, change: NodeChange): string[] {
  const load = loads.find(({ node }) => node.id === change.node.id)
  if (load === undefined) return []
  if (change.type === 'free') {
    const { resource } = change
    const holders = load.tasks
      .filter((task) => task.serviceId !== service.id && resource.heldBy(task) > 0)
      .toSorted((a, b) => resource.heldBy(b) - resource.heldBy(a))
      .map((task) => `${holderName(task)} (${resource.roundedText(resource.heldBy(task))})`)
    return [`reserved there by ${nameList(holders, 4)}`]
  }
  if (change.type !== 'label') return []
  const { node } = changedLoad(load, change)
  const evicted = load.tasks.filter((task) => {
    const { Placement } = plan.get('services', task.serviceId)?.spec.TaskTemplate ?? task.spec
    return !meetsConstraintExpressions(Placement?.Constraints, node)
  })
  if (evicted.length === 0) return []
  return [`evicts ${nameList(evicted.map(holderName))}, whose constraints would no longer be met`]
}

function serviceNotes(situation: Situation, changes: readonly Change[]): string[] {
  const { replaced } = applyChanges(situation, changes)
  const { spec, scheduleStatus } = situation.service
  const rerunsJob = isJob(spec) && changes.some(isServiceChange)
  if (scheduleStatus !== undefined && changes.some(isServiceChange)) {
    return [`applies from the next run: skein service run --replace ${spec.Name}`]
  }
  return [
    rerunsJob && 'runs the job again from the start',
    !rerunsJob && replaced > 0 && `replaces ${pluralise(replaced, 'running task')}`,
    changes.some(({ type }) => type === 'unpin') &&
      'the tasks start on an older copy or on empty volumes, and the newest data stays where it is',
  ].filter((note) => note !== false)
}

/** Returns the other services that reserve something and would fit on the changed nodes too. */
function findRivals(situation: Situation, changes: readonly Change[]): string[] {
  const { plan, service } = situation
  const reserves = (owner: Service, task: Task): boolean => {
    const requirements = buildRequirements(task, owner, plan.store)
    return reservationsOf(requirements).length + requirements.hostPorts.length > 0
  }
  if (!situation.demands.some(({ task }) => reserves(service, task))) return []
  const before = new Set(situation.loads)
  const changed = applyChanges(situation, changes).loads.filter((load) => !before.has(load))
  if (changed.length === 0) return []
  const isRival = (other: Service): boolean => {
    // A global service gets a new task on each node that becomes eligible.
    const tasks = isGlobal(other.spec)
      ? [nextTask(plan, other) ?? []].flat()
      : plan.pendingTasks(other.id)
    const demands = groupTasks(plan, other, tasks).filter(({ task }) => reserves(other, task))
    if (demands.length === 0) return false
    const isOwn = (task: Task): boolean => task.serviceId === other.id && shouldRun(task)
    const loads = isGlobal(other.spec) ? changed.filter((load) => !load.tasks.some(isOwn)) : changed
    return countPlaced({ plan, service: other, demands, loads }, []) > 0
  }
  const others = plan.list('services').filter(({ id }) => id !== service.id)
  return [...others.values().filter(isRival).take(RIVALS_MAX)].map(({ spec }) => spec.Name)
}
