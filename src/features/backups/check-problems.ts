/** Finds the repositories that are damaged, or that a node has repeatedly failed to check. */
import type { TracedProblem } from '../../api/problems/traced-problems.ts'
import type { Backup } from '../../store/tables/backups.ts'
import type { StoreView } from '../../store/view.ts'
import { checkReportOf } from './check-reports.ts'

export function checkProblems(store: StoreView): TracedProblem[] {
  const found = store.list('backups').flatMap((backup) => examine(store, backup) ?? [])
  return [...new Map(found.map((problem) => [problem.Kind + problem.SubjectID, problem])).values()]
}

function examine(store: StoreView, backup: Backup): TracedProblem | undefined {
  const { last, error } = checkReportOf(backup) ?? {}
  const name = store.get('secrets', backup.secretId)?.spec.Name
  if (name === undefined) return undefined
  const subject = { SubjectID: `repository:${name}`, Subject: `backup repository ${name}` }
  const hostname = store.get('nodes', backup.nodeId)?.description.hostname ?? backup.nodeId
  if (last?.damage !== undefined) {
    return {
      Kind: 'backup-damaged',
      ...subject,
      State: 'damaged',
      Reason: `a check on ${hostname} found that ${last.damage}; a restore may fail`,
      Advice:
        'check and repair the repository with restic, or switch to a new one: ' +
        `skein secret rotate ${name} FILE`,
    }
  }
  // A failing backup is a problem already, and usually has the same cause.
  if (error === undefined || backup.status.error !== undefined) return undefined
  return {
    Kind: 'backup-unchecked',
    ...subject,
    State: 'at risk',
    Reason: `${hostname} cannot check it: ${error}`,
    Advice: 'fix the cause; the check is retried automatically',
  }
}
