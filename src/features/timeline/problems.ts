/**
 * Lists the unclean restarts whose alerts have not begun yet.
 *
 * Alerts come only from problems, so a restart counts as a problem until its alert is queued. The
 * node notes the pending alert in its run marker, and adds `uncleanRestart` to its description. It
 * clears both once its replica shows a firing alert for that boot on every webhook.
 */
import { UNCLEAN_RESTART, type Problem } from '../../api/problems/problem.ts'
import { shellWord } from '../../base/wording.ts'
import type { StoreView } from '../../store/view.ts'
import { RESTART_TEXTS, restartState } from './lifecycle.ts'

const REPORT = /^(\S+) (\w{1,12})$/

export function restartProblems(store: StoreView): Problem[] {
  if (store.list('webhooks').length === 0) return []
  return store.list('nodes').flatMap(({ id, description: { hostname, uncleanRestart } }) => {
    if (typeof uncleanRestart !== 'string') return []
    const [, cause, boot = ''] = REPORT.exec(uncleanRestart) ?? []
    if (cause !== 'power-cut' && cause !== 'daemon-crashed') return []
    return {
      Kind: UNCLEAN_RESTART,
      SubjectID: id,
      Subject: hostname,
      State: restartState(boot),
      Reason: RESTART_TEXTS[cause],
      Advice: `skein timeline --node ${shellWord(hostname)}`,
    }
  })
}
