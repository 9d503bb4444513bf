/**
 * The scheduler avoids nodes on which a service's tasks have failed recently, but only the leader
 * counts these failures. Other managers ask it for the counts, in order to predict its choices.
 */
import type { FailureCounts } from '../control/observations.ts'
import { LeaderQuery, type QueryComponents } from './leader-query.ts'

interface Components extends QueryComponents {
  readonly leadership: { failureCounts(): FailureCounts | undefined }
}

export function failuresQuery(components: Components, nodeId: string): LeaderQuery<FailureCounts> {
  return new LeaderQuery(components, nodeId, {
    method: 'control.failures',
    answer: () => components.leadership.failureCounts(),
    decode: (counts) => (Array.isArray(counts) ? counts.filter(isFailureCount) : undefined),
  })
}

function isFailureCount(entry: unknown): entry is FailureCounts[number] {
  return Array.isArray(entry) && typeof entry[0] === 'string' && Number.isSafeInteger(entry[1])
}
