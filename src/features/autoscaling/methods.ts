/** Only the leader measures autoscaled services. Other managers ask it, for `skein explain`. */
import type { AutoscalingStatus } from './interfaces.ts'
import { resourceLoads } from '../../store/audit/scaling-decision.ts'
import { fields, natural, text } from '../../store/transactions/shape.ts'
import { LeaderQuery, type QueryComponents } from '../../cluster/leader-query.ts'

const statusShape = fields({
  reason: text,
  loads: resourceLoads,
  measured: natural,
  ageMs: natural,
})

interface Components extends QueryComponents {
  readonly status: (serviceId: string) => AutoscalingStatus | undefined
}

/** The body of the query is a service ID. */
export function autoscalingQuery(
  components: Components,
  nodeId: string,
): LeaderQuery<AutoscalingStatus> {
  return new LeaderQuery(components, nodeId, {
    method: 'control.autoscaling',
    answer: (id) => (typeof id === 'string' ? components.status(id) : undefined),
    decode: (reply) =>
      statusShape(reply) === undefined ? (reply as AutoscalingStatus) : undefined,
  })
}
