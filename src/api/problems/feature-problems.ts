/** Runs the problem checks of the optional features. */
import { errorText } from '../../base/errors.ts'
import type { StoreView } from '../../store/view.ts'
import type { FindProblems, Problem, ProblemCheck } from './problem.ts'
import { copyProgress } from './copy-progress.ts'
import type { ProblemSources } from './store-facts.ts'
import { standbyView } from '../standbys/standby-view.ts'

/** Reports are built synchronously, from the checks that were last loaded for the store. */
const loaded = new WeakMap<StoreView, readonly (ProblemCheck & { find: FindProblems })[]>()

/**
 * Prepares for a report, which includes measuring the nodes' clocks and slow image copies. A check
 * that cannot be loaded becomes a problem itself.
 */
export async function loadProblemChecks(sources: ProblemSources): Promise<void> {
  const store = sources.context()?.store
  if (store === undefined) return
  const checks = sources.features.flatMap(({ problems }) => problems ?? [])
  const loading = checks.map(async (check) => {
    const find = await check.load(store).catch((error: unknown) => () => failure(check, error))
    return { ...check, find }
  })
  loaded.set(store, await Promise.all(loading))
  await standbyView(sources).refresh()
  if (!sources.swarm.status().controlAvailable) return
  await Promise.all([sources.context()?.clocks?.refresh(), refreshCopyProgress(sources)])
}

/** Sends nothing unless this is a manager, and an image copy is overdue. */
export async function refreshCopyProgress(sources: ProblemSources): Promise<void> {
  const store = sources.context()?.store
  const { controlAvailable, nodeId } = sources.swarm.status()
  if (store === undefined || !controlAvailable) return
  await copyProgress(store, sources.clock).refresh({ nodeId, fetches: sources.images?.fetches })
}

export interface CheckResult extends Pick<ProblemCheck, 'isCause'> {
  readonly problems: readonly Problem[]
}

export function runProblemChecks(store: StoreView, nowMs: number): readonly CheckResult[] {
  return (loaded.get(store) ?? []).map(({ find, ...check }) => {
    try {
      return { ...check, problems: find(store, nowMs) }
    } catch (error) {
      return { problems: failure(check, error) }
    }
  })
}

function failure({ kinds }: ProblemCheck, error: unknown): Problem[] {
  return [
    {
      Kind: 'check-failing',
      SubjectID: kinds.join(),
      Subject: `check for ${kinds.join(' and ')}`,
      State: 'failing',
      Reason: errorText(error),
      Advice: 'restart the daemon; if the check still fails, report this as a bug',
    },
  ]
}
