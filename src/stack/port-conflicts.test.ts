import test from 'ava'
import { withTimeLimit } from '../base/time-limit.ts'
import { conflictsWith } from './port-conflicts.ts'

test('ports conflict by number and protocol, unless both are in host mode', (t) => {
  const host = { PublishedPort: 81, PublishMode: 'host' }
  const conflicts = conflictsWith([{ PublishedPort: 80 }, host, {}])
  t.true([{ ...host, PublishedPort: 80 }, { PublishedPort: 81 }].every(conflicts))
  t.false([host, { PublishedPort: 80, Protocol: 'udp' }, {}].some(conflicts))
})

test('large ranges of ports are compared without holding up the thread', (t) => {
  const low = Array.from({ length: 30_000 }, (_, index) => ({ PublishedPort: 1 + index }))
  const high = low.map(({ PublishedPort }) => ({ PublishedPort: PublishedPort + low.length }))
  t.false(withTimeLimit('ports', () => low.some(conflictsWith(high))))
})
