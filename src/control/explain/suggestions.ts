/**
 * Finds the smallest changes that would place waiting tasks. A candidate combines one remedy for
 * each obstacle on one node. It becomes a suggestion only if a trial with the scheduler's filters
 * (`trial.ts`) places at least one more task than the swarm as it is.
 */
import { requiredVolumes } from '../../store/specs/compose-mounts.ts'
import { dataPolicy } from '../../store/specs/data-policy.ts'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { at } from '../../base/assert.ts'
import { buildRequirements } from '../scheduler/requirements.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { dataOfService } from '../volumes/slot-data.ts'
import {
  changeText,
  changedLoad,
  changedSpec,
  isNodeChange,
  isServiceChange,
  type Change,
} from './changes.ts'
import { asSeenBy, type Demand } from './demands.ts'
import type { NodeLoad } from './node-load.ts'
import { EFFORT, findObstacles, type Remedy } from './obstacles.ts'
import { countPlaced, type Situation } from './trial.ts'

const SUGGESTIONS_MAX = 5
/** Limits on the search. The candidates that take the most effort are dropped. */
const COMBINATIONS_PER_NODE_MAX = 8
const CANDIDATES_MAX = 24
/** Other work gets to run after this many nodes, which take a few milliseconds. */
const NODES_PER_TURN = 100

/** Changes that must be made together. */
export interface Suggestion {
  readonly changes: readonly Change[]
  /** The number of waiting tasks that the changes would place. */
  readonly places: number
}

type Candidate = readonly Remedy[]

/** Counts the tasks that a candidate would place. */
type Trial = (candidate: Candidate) => Promise<number>

/**
 * Returns alternative suggestions, smallest first.
 * @param placesMax the number of tasks for which the service's networks have addresses
 */
export async function suggest(situation: Situation, placesMax: number): Promise<Suggestion[]> {
  const waiting = situation.demands.reduce((sum, { count }) => sum + count, 0)
  const unchanged = countPlaced(situation, [])
  if (unchanged >= Math.min(waiting, placesMax)) return []
  const trial: Trial = async (candidate) => {
    // A trial may read every node, so other work gets to run between trials.
    await nextTurn()
    const changes = changesOf(candidate)
    const scope = unchanged === 0 ? narrow(situation, changes) : situation
    const placed = Math.min(placesMax, countPlaced(scope, changes))
    return placed > unchanged ? placed : 0
  }
  const found = new Map<string, Suggestion>()
  for (const candidate of await candidates(situation)) {
    const complete = [...found.values()].some(({ places }) => places === waiting)
    if (complete && found.size >= SUGGESTIONS_MAX) break
    for (const suggestion of await refine(candidate, trial, { isFirst: found.size === 0 })) {
      if (found.values().some((other) => makesRedundant(other, suggestion))) continue
      found.set(suggestion.changes.map(changeText).join(), suggestion)
    }
  }
  return shortlist([...found.values()])
}

/** Leaves out the nodes that the changes do not affect. */
function narrow(situation: Situation, changes: readonly Change[]): Situation {
  if (!changes.every(isNodeChange)) return situation
  const ids = new Set(changes.map(({ node }) => node.id))
  return { ...situation, loads: situation.loads.filter(({ node }) => ids.has(node.id)) }
}

/** Whether `first` places as many tasks as `second` with only some of its kinds of change. */
function makesRedundant(first: Suggestion, second: Suggestion): boolean {
  const kinds = new Set(second.changes.map(kindOf))
  return first.places >= second.places && first.changes.every((one) => kinds.has(kindOf(one)))
}

/** Keeps the smallest suggestions, and the smallest of those that place the most tasks. */
function shortlist(all: readonly Suggestion[]): Suggestion[] {
  const most = Math.max(...all.map(({ places }) => places))
  const best = all.findIndex(({ places }) => places === most)
  const others = SUGGESTIONS_MAX - Number(best >= SUGGESTIONS_MAX)
  return all.filter((_, index) => index < others || index === best)
}

/** Returns the easiest candidate of each kind, easiest first. */
async function candidates(situation: Situation): Promise<Candidate[]> {
  const loads = Map.groupBy(situation.loads, ({ node }) => node.id)
  const pairs = situation.demands.flatMap((demand) => {
    const usable = demand.nodeId === undefined ? situation.loads : (loads.get(demand.nodeId) ?? [])
    return usable.map((load) => ({ demand, load }))
  })
  const all = [...newNodes(situation), ...escapes(situation)]
  for (const [index, { demand, load }] of pairs.entries()) {
    if (index % NODES_PER_TURN === 0) await nextTurn()
    all.push(...combinations(situation, demand, load))
  }
  const byKind = new Map<string, Candidate>()
  for (const candidate of all.toSorted(byEffort)) {
    const kind = changesOf(candidate).map(kindOf).join()
    if (!byKind.has(kind)) byKind.set(kind, candidate)
  }
  return [...byKind.values()].slice(0, CANDIDATES_MAX)
}

/** Returns the ways to remove all of a node's obstacles. */
function combinations(situation: Situation, demand: Demand, load: NodeLoad): Candidate[] {
  const { plan, service } = situation
  const requirements = buildRequirements(demand.task, service, plan.store)
  // A change to the spec would be a change to something other than what rejected this task.
  const isOutdated = isDirty(plan, service, demand.task)
  let found: Candidate[] = [[]]
  for (const { remedies } of findObstacles(requirements, asSeenBy(demand, load))) {
    const usable = remedies.filter(({ change }) => !isOutdated || isNodeChange(change))
    const extended = found.flatMap((candidate) => usable.map((remedy) => [...candidate, remedy]))
    found = extended.toSorted(byEffort).slice(0, COMBINATIONS_PER_NODE_MAX)
  }
  return found
}

/** Returns the option of adding a node, if one like an existing node would take a task. */
function newNodes(situation: Situation): Candidate[] {
  const unbound = situation.demands.find(({ nodeId }) => nodeId === undefined)
  if (unbound === undefined) return []
  const demands = [{ ...unbound, count: 1 }]
  const model = situation.loads.find((load) => {
    const loads = [changedLoad(load, { type: 'add-node', node: load.node })]
    return countPlaced({ ...situation, demands, loads }, []) > 0
  })
  if (model === undefined) return []
  return [[{ change: { type: 'add-node', node: model.node }, effort: EFFORT.hardware }]]
}

/** Returns the option of leaving the data behind, if pinned tasks are waiting for their node. */
function escapes({ plan, service, demands }: Situation): Candidate[] {
  if (requiredVolumes(plan.store, service.spec.TaskTemplate).length > 0) return []
  const { onDrain, hasStandby } = dataPolicy(service.spec)
  const isWaiting = onDrain !== 'leave' && !hasStandby && demands.some(({ isHome }) => isHome)
  // A partner's label, a failover limit or the swarm's setting would keep them waiting.
  const unpinned = { ...service, spec: changedSpec(service.spec, { type: 'unpin' }) }
  const isFreed = dataOfService(plan.store, unpinned).every(({ policy }) => {
    const { waitsBecause, failoverDelayMs } = policy
    return waitsBecause === undefined && failoverDelayMs === 0
  })
  return isWaiting && isFreed ? [[{ change: { type: 'unpin' }, effort: EFFORT.dataLoss }]] : []
}

/**
 * Returns the weakest form of the candidate that places as many tasks as it can. For the first
 * candidate, this is preceded by the weakest form that places any.
 */
async function refine(
  candidate: Candidate,
  trial: Trial,
  { isFirst }: { readonly isFirst: boolean },
): Promise<Suggestion[]> {
  const strongest = candidate.map((remedy) => withAmount(remedy, remedy.amountLimit))
  const most = await trial(strongest)
  if (most === 0) return []
  const suggestions: Suggestion[] = []
  for (const goal of isFirst ? [1, most] : [most]) {
    const isEnough = async (weaker: Candidate): Promise<boolean> => (await trial(weaker)) >= goal
    let current: Candidate = strongest
    for (const [index, mildest] of candidate.entries()) {
      const remedy = at(strongest, index)
      const others = current.filter((other) => other !== remedy)
      if (others.length > 0 && (await isEnough(others))) current = others
      else current = await weaken(current, current.indexOf(remedy), mildest, isEnough)
    }
    const places = await trial(current)
    suggestions.push({ changes: changesOf(current), places })
    if (places === most) break
  }
  return suggestions
}

/** Bisects the amount of the remedy at `index`, between that of `mildest` and its limit. */
async function weaken(
  candidate: Candidate,
  index: number,
  mildest: Remedy,
  isEnough: (candidate: Candidate) => Promise<boolean>,
): Promise<Candidate> {
  const { change, amountLimit } = mildest
  if (amountLimit === undefined || !('amount' in change)) return candidate
  const step =
    Math.sign(amountLimit - change.amount) * ('resource' in change ? change.resource.step : 1)
  const after = (steps: number): Candidate =>
    candidate.with(index, withAmount(mildest, change.amount + steps * step))
  if (step === 0 || (await isEnough(after(0)))) return after(0)
  let [tooFew, enough] = [0, (amountLimit - change.amount) / step]
  while (enough - tooFew > 1) {
    const middle = Math.floor((tooFew + enough) / 2)
    if (await isEnough(after(middle))) enough = middle
    else tooFew = middle
  }
  return after(enough)
}

function withAmount(remedy: Remedy, amount: number | undefined): Remedy {
  const { change } = remedy
  if (amount === undefined || !('amount' in change)) return remedy
  return { ...remedy, change: { ...change, amount } }
}

function changesOf(candidate: Candidate): Change[] {
  return candidate.map(({ change }) => change)
}

/** Identifies a change regardless of its node and its amount. */
function kindOf(change: Change): string {
  if ('resource' in change) return `${change.type} ${change.resource.name}`
  if (change.type === 'label') return `label ${change.key}`
  return isServiceChange(change) && change.type !== 'max-replicas'
    ? changeText(change)
    : change.type
}

function byEffort(a: Candidate, b: Candidate): number {
  return effortOf(a) - effortOf(b)
}

function effortOf(candidate: Candidate): number {
  return candidate.reduce((sum, { effort }) => sum + effort, 0)
}
