/** Finds a service's missing or conflicting data, and copies and moves that make no progress. */
import { volumeNotices } from '../../control/volumes/volume-notices.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import type { TracedProblem } from './traced-problems.ts'

/** Reports each affected slot, the lowest first. */
export function volumeProblems(store: StoreView, service: Service): TracedProblem[] {
  const subject = { SubjectID: service.id, Subject: service.spec.Name }
  return volumeNotices(store, service, 'status').map((notice) => {
    const { kind: Kind, state: State, reason: Reason, advice: Advice, dependsOn = [] } = notice
    return { Kind, ...subject, State, Reason, Advice, dependsOn }
  })
}
