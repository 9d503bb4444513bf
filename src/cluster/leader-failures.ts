/**
 * The scheduler avoids nodes on which a service's tasks have failed recently, but only the leader
 * counts these failures. Other managers ask it for the counts, in order to predict its choices.
 */
import * as z from 'zod'
import type { FailureCounts } from '../control/plan/observations.ts'
import { LeaderQuery, type QueryComponents } from './leader-query.ts'
import type { MeshMethod } from '../base/mesh-method.ts'

const FAILURES_METHOD: MeshMethod<void, FailureCounts> = {
  name: 'control.failures',
  callers: 'managers',
  request: () => z.void(),
  response: () => z.array(z.tuple([z.string(), z.int()])),
}

interface Components extends QueryComponents {
  readonly leadership: { failureCounts(): FailureCounts | undefined }
}

export function failuresQuery(
  components: Components,
  nodeId: string,
): LeaderQuery<FailureCounts, void> {
  return new LeaderQuery(components, nodeId, {
    method: FAILURES_METHOD,
    answer: () => components.leadership.failureCounts(),
  })
}
