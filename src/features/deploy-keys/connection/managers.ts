import { describeMultiaddr } from '../../../mesh/addresses.ts'
import type { StoreView } from '../../../store/view.ts'
import { ADDRESSES_MAX } from './protocol.ts'

/** Returns the managers' advertised addresses as `host:port`, with those that are down last. */
export function managerAddresses(store: StoreView): string[] {
  return store
    .list('nodes')
    .filter(({ spec }) => spec.Role === 'manager')
    .toSorted((a, b) => Number(a.status.state === 'down') - Number(b.status.state === 'down'))
    .flatMap(({ addresses }) => addresses.slice(0, 1).map(describeMultiaddr))
    .slice(0, ADDRESSES_MAX)
}
