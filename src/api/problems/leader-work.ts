/** Names the recurring work of this swarm that only a leader does. */
import { dataPolicy } from '../../store/specs/data-policy.ts'
import { hasAutoscaleLabel } from '../../store/specs/autoscale-policy.ts'
import type { StoreView } from '../../store/view.ts'

/** Scheduled backups and the copies for standbys are not listed, because their nodes run them. */
export function workOfLeader(store: StoreView): string[] {
  const services = store.list('services')
  const isUsed = {
    'scheduled jobs': services.some(({ scheduleStatus }) => scheduleStatus !== undefined),
    'updates from channels': store.list('channels').length > 0,
    'scheduled volume copies': services.some(({ spec }) => dataPolicy(spec).copySchedule),
    'autoscaling decisions': services.some(hasAutoscaleLabel),
  }
  return Object.entries(isUsed).flatMap(([work, isPresent]) => (isPresent ? work : []))
}
