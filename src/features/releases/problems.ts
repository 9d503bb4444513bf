/** Reports a rollout of a release that has stopped. */
import { ROLLOUT_ID } from '../../store/tables/release-rollout.ts'
import type { StoreView } from '../../store/view.ts'
import { since, type Problem } from '../../api/problems/problem.ts'

export function upgradeProblems(store: StoreView, nowMs: number): readonly Problem[] {
  const rollout = store.get('releaseRollouts', ROLLOUT_ID)
  if (rollout?.state !== 'stopped') return []
  return [
    {
      Kind: 'upgrade-stopped',
      SubjectID: ROLLOUT_ID,
      Subject: `upgrade to ${rollout.version}`,
      State: 'stopped',
      Reason: rollout.failure?.reason ?? '',
      Advice: 'skein swarm upgrade --status',
      ...since(nowMs, [rollout.meta.updatedAt]),
    },
  ]
}
