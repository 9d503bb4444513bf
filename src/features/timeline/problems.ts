/** Lists the unclean restarts whose alerts have not begun yet. */
import { UNCLEAN_RESTART, type Problem } from '../../api/problems/problem.ts'
import { shellWord } from '../../base/wording.ts'
import type { StoreView } from '../../store/view.ts'
import { RESTART_TEXTS } from './lifecycle.ts'

export function restartProblems(store: StoreView): Problem[] {
  if (store.list('webhooks').length === 0) return []
  return store.list('nodes').flatMap(({ id, description: { hostname, uncleanRestart } }) => {
    if (uncleanRestart !== 'power-cut' && uncleanRestart !== 'daemon-crashed') return []
    return {
      Kind: UNCLEAN_RESTART,
      SubjectID: id,
      Subject: hostname,
      State: 'restarted',
      Reason: RESTART_TEXTS[uncleanRestart],
      Advice: `skein timeline --node ${shellWord(hostname)}`,
    }
  })
}
