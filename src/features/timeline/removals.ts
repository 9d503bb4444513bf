/** Records what else goes with a removed object: its stack, and its open problems. */
import { siteSubjectId } from '../../api/problems/site-problems.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { NO_LONGER_APPLIES } from './api-types.ts'
import type { Journal } from './journal.ts'

type Log = Pick<Journal, 'record' | 'openProblems'>

export function recordRemoval(journal: Log, store: StoreView, change: Change): void {
  if (change.after !== undefined || change.before === undefined) return
  if (change.table === 'nodes') {
    closeProblems(journal, change.id, 'the node')
    const site = siteOf(change.before)
    if (store.list('nodes').some((node) => siteOf(node) === site)) return
    closeProblems(journal, siteSubjectId(site), "the site's last node")
  } else if (change.table === 'services') {
    closeProblems(journal, change.id, 'the service')
    const stack = change.before.spec.Labels?.[STACK_LABEL]
    if (stack === undefined) return
    if (store.list('services').some(({ spec }) => spec.Labels?.[STACK_LABEL] === stack)) return
    const subjectId = identifierFrom('stack', stack)
    journal.record({
      id: `${subjectId}-${store.index}`,
      isShared: true,
      kind: 'stack-removed',
      severity: 'info',
      subjectId,
      subject: stack,
      message: 'the stack was removed',
    })
    closeProblems(journal, subjectId, 'the stack')
  }
}

/** The list of problems would only show that they are gone, as if the subject had recovered. */
function closeProblems(journal: Log, removedId: string, noun: string): void {
  for (const { problem, subjectId, subject, isShared } of journal.openProblems()) {
    if (subjectId !== removedId) continue
    const message = `${problem} ${NO_LONGER_APPLIES}, because ${noun} was removed`
    const entry = { problem, subjectId, subject, isShared, message }
    journal.record({ kind: 'problem-ended', severity: 'info', ...entry })
  }
}
