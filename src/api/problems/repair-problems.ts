/** Reports the progress of manager replacement, and a lack of candidates for it. */
import { nameList, pluralise } from '../../base/wording.ts'
import { roleDependents } from '../../control/commands/role-dependents.ts'
import { growthStep, isAvailableCandidate } from '../../store/specs/manager-target.ts'
import { managerTarget } from '../../store/specs/manager-target.ts'
import { CANDIDATE, MANAGER_LABEL } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'

/** The most candidates that a reason names. */
const OBSTACLES_MAX = 3

export function repairProblems(store: StoreView): Problem[] {
  return [...candidateProblems(store), ...store.list('nodes').flatMap(formerManagerProblems)]
}

/** Returns the suffix for the number of managers in the summary. */
export function targetSummary(store: StoreView): string {
  const target = managerTarget(store)
  if (target === undefined) return ''
  return ` (target ${target.count}, ${pluralise(surveyCandidates(store).available, 'candidate')})`
}

/** Counts the candidates that may be promoted, and says which services hold back the others. */
function surveyCandidates(store: StoreView): { available: number; obstacles: string[] } {
  const candidates = store.list('nodes').filter(isAvailableCandidate)
  const obstacles = candidates.flatMap((node) => {
    const names = roleDependents(store, [node], 'worker').map(({ spec }) => spec.Name)
    if (names.length === 0) return []
    return `${node.description.hostname} must stay a worker for ${nameList(names.toSorted())}`
  })
  return { available: candidates.length - obstacles.length, obstacles }
}

function candidateProblems(store: StoreView): Problem[] {
  const target = managerTarget(store)
  if (target === undefined) return []
  const nodes = store.list('nodes')
  const { length: managers } = nodes.filter(({ spec }) => spec.Role === 'manager')
  const { available, obstacles } = surveyCandidates(store)
  const isShort = managers < target.count
  const needed = isShort ? growthStep(managers) : 1
  if (available >= needed || managers > target.count) return []
  const shortage = isShort
    ? `the swarm has ${managers} of ${target.count} managers, and needs ` +
      `${pluralise(needed - available, 'more candidate')} before it promotes any`
    : 'no candidate is available to replace a manager'
  const Reason = [shortage, ...obstacles.toSorted().slice(0, OBSTACLES_MAX)].join('; ')
  const Advice =
    'turn replacement off, or label a trusted worker that is ready and has free disk space: ' +
    `skein node update --label-add ${MANAGER_LABEL}=${CANDIDATE} NODE`
  const subject = { SubjectID: 'managers', Subject: 'managers' }
  return [{ Kind: 'no-manager-candidate', ...subject, State: 'at risk', Reason, Advice }]
}

/** This is only a note, because `node-down` fails the check and says how to remove the node. */
function formerManagerProblems({ id, spec, status, description, wasManager }: Node): Problem[] {
  if (wasManager !== true || spec.Role === 'manager' || status.state !== 'down') return []
  return [
    {
      Kind: 'manager-replaced',
      SubjectID: id,
      Subject: description.hostname,
      State: 'demoted',
      Reason:
        'the swarm has demoted this manager, but its disk may still hold the root key, ' +
        'the join tokens and every secret from that time',
      Advice: 'if the machine is stolen or discarded, revoke the node, which replaces those keys',
      Intended: true,
    },
  ]
}
