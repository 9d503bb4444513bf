/** The events of random worlds that concern rebalancing. */
import * as fc from 'fast-check'
import { REBALANCE_LABEL } from '../../store/specs/service-labels.ts'
import { cancelRebalance, requestRebalance } from '../commands/rebalance-commands.ts'
import { ineligibleReason } from '../rebalancing/eligibility.ts'
import { NODE_STABLE_MS } from '../rebalancing/node-stability.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** `on` and `off` set the label. `stabilize` lets enough time pass for the nodes to be stable. */
export interface RebalanceEvent {
  readonly type: 'rebalance'
  readonly target: number
  readonly do: 'request' | 'cancel' | 'on' | 'off' | 'stabilize'
}

export const anyRebalanceEvent: fc.Arbitrary<RebalanceEvent> = fc.record({
  type: fc.constant('rebalance' as const),
  target: fc.nat(20),
  do: fc.constantFrom<RebalanceEvent['do']>('request', 'cancel', 'on', 'off', 'stabilize'),
})

export async function applyRebalanceEvent(swarm: FakeSwarm, event: RebalanceEvent): Promise<void> {
  const services = swarm.store.list('services')
  const service = services[event.target % services.length]
  if (service === undefined) return
  switch (event.do) {
    case 'request':
      if (ineligibleReason(service.spec) === undefined)
        swarm.write(requestRebalance(service, 'now'))
      return
    case 'cancel':
      if (service.rebalanceRequest !== undefined) swarm.write(cancelRebalance(service))
      return
    case 'on':
    case 'off':
      swarm.updateService(service.id, (spec) => {
        return { ...spec, Labels: { ...spec.Labels, [REBALANCE_LABEL]: event.do } }
      })
      return
    case 'stabilize':
      await swarm.clock.advance(NODE_STABLE_MS)
      return
    default:
      event.do satisfies never
  }
}
