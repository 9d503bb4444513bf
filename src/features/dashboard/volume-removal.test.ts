import test from 'ava'
import type { ListedVolumeJson } from '../../api/volumes/location-json.ts'
import { removalObstacle } from './volume-removal.ts'

function volume(Node: string, fields: Partial<ListedVolumeJson>): ListedVolumeJson {
  const location = { Name: 'data', Node, NodeID: Node, NodeState: 'up', Role: 'live' } as const
  return {
    ...location,
    Presence: 'present',
    Services: [],
    Users: [],
    Labels: {},
    Copies: [],
    ...fields,
  }
}

test('a volume may be removed unless it is in use or may hold the last data', (t) => {
  const live = volume('a', { Users: ['db'] })
  const copy = volume('b', { Role: 'copy', CopyOf: 'a' })
  const abandoned = volume('c', { Role: 'abandoned' })
  t.is(removalObstacle(volume('a', {}), []), undefined)
  t.is(removalObstacle(copy, [live, copy]), undefined)
  t.is(removalObstacle(live, [live]), 'This volume is used by db.')
  t.regex(removalObstacle(copy, [copy]) ?? '', /its original is not available/)
  for (const Presence of ['missing', 'unknown'] as const) {
    const lost = { ...live, Presence }
    t.regex(removalObstacle(copy, [lost, copy]) ?? '', /the volume on a is not available/)
    t.regex(removalObstacle(abandoned, [lost, abandoned]) ?? '', /the only data/)
    t.truthy(removalObstacle(volume('a', { Presence }), []))
  }
})
