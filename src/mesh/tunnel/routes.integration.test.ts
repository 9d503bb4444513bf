/* Tests link announcements, how they are interpreted, and which path is chosen. */
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { SwarmError } from '../../base/errors.ts'
import { components, pause } from '../testing/swarm.ts'
import { ANNOUNCED_IDS_MAX, LinkStates, type Neighbour, LINKS_METHOD } from './link-states.ts'
import { TUNNEL_STREAM, checkPosition } from './path.ts'
import { RouteFinder } from './route-finder.ts'
import { parseBody } from '../../base/mesh-method.ts'

function neighbour(nodeId: string, rttMs = 1, sessionId = '1'): Neighbour {
  return { nodeId, sessionId, rttMs }
}

interface SentAnnouncement {
  readonly to: string
  readonly body: { readonly kind: string; readonly ids: readonly string[]; sequence: number }
}

function createFixture(members: readonly string[]): {
  readonly links: LinkStates
  readonly sent: SentAnnouncement[]
  neighbours: Neighbour[]
  fails: boolean
} {
  const sent: SentAnnouncement[] = []
  const state = { neighbours: [] as Neighbour[], fails: false }
  const links = new LinkStates(
    { nodeId: 'a', incarnation: 'run' },
    {
      ...components,
      neighbours: () => state.neighbours,
      members: () => members,
      send: (to, body) => {
        if (state.fails) return Promise.reject(new SwarmError('UNAVAILABLE', 'link: lost'))
        sent.push({ to, body })
        return Promise.resolve(null)
      },
    },
  )
  links.membersChanged()
  return Object.assign(state, { links, sent })
}

test('neighbours are notified of missing links once per change', async (t) => {
  const net = createFixture(['b', 'c', 'd'])
  net.neighbours = [neighbour('b'), neighbour('c')]
  net.links.changed()
  net.links.changed()
  await until(() => net.sent.length === 2)
  t.like(net.sent[0], { to: 'b', body: { kind: 'allBut', ids: ['d'] } })
  net.links.changed()
  await pause(150)
  t.is(net.sent.length, 2, 'nothing has changed')
  net.neighbours = [neighbour('b')]
  net.links.changed()
  await until(() => net.sent.length === 3)
  t.like(net.sent[2], { to: 'b', body: { kind: 'only', ids: ['b'] } })
  net.links.close()
})

test('a neighbour that restarted is notified again', async (t) => {
  const net = createFixture(['b'])
  net.neighbours = [neighbour('b')]
  net.links.changed()
  await until(() => net.sent.length === 1)
  net.neighbours = [neighbour('b', 1, '2')]
  net.links.changed()
  await until(() => net.sent.length === 2)
  t.is(net.sent[1]?.body.sequence, net.sent[0]?.body.sequence)
  net.links.close()
})

test('a lost announcement is resent', async (t) => {
  const net = createFixture(['b'])
  net.neighbours = [neighbour('b')]
  net.fails = true
  net.links.changed()
  await pause(150)
  net.fails = false
  await until(() => net.sent.length === 1)
  t.is(net.sent[0]?.to, 'b')
  net.links.close()
})

test('an announcement lasts until it is replaced or the link closes, and excludes its sender', (t) => {
  const net = createFixture(['b', 'c', 'd'])
  net.neighbours = [neighbour('b')]
  const announcement = { epoch: 'x', sequence: 2, kind: 'allBut', ids: ['d'] } as const
  t.true(net.links.record('b', announcement))
  t.true(net.links.claims('b', 'c'))
  t.false(net.links.claims('b', 'd'))
  t.false(net.links.claims('b', 'b'))
  t.false(
    net.links.record('b', { ...announcement, sequence: 1, kind: 'only' }),
    'the claim is stale',
  )
  t.true(net.links.claims('b', 'c'))
  t.true(
    net.links.record('b', { ...announcement, epoch: 'y', sequence: 1, kind: 'only' }),
    'a new epoch',
  )
  t.false(net.links.claims('b', 'c'))
  t.true(net.links.claims('b', 'd'))
  net.neighbours = []
  net.links.changed()
  t.false(net.links.claims('b', 'd'))
  const ids = Array.from({ length: ANNOUNCED_IDS_MAX + 1 }, String)
  t.throws(() => parseBody(LINKS_METHOD.request, { ...announcement, ids }, 'links'), {
    code: 'INVALID_ARGUMENT',
  })
  net.links.close()
})

test('the nearest relay is preferred, failed ones are skipped, then two relays are tried', async (t) => {
  const claims = new Set(['b z', 'c z', 'c e', 'd e', 'b c'])
  const queried: string[] = []
  const finder = new RouteFinder('a', {
    ...components,
    links: { claims: (nodeId, other) => claims.has(`${nodeId} ${other}`) },
    members: () => ['b', 'c', 'd', 'e', 'z'],
    neighbours: () => [neighbour('b', 9), neighbour('c', 2), neighbour('d', 5)],
    queryRelays: (nodeId) => {
      queried.push(nodeId)
      if (nodeId === 'c') return Promise.reject(new SwarmError('TIMED_OUT', 'timed out'))
      return Promise.resolve(nodeId === 'd' ? ['a', 'e'] : [])
    },
  })
  t.deepEqual(await finder.find('z'), ['a', 'c', 'z'])
  finder.avoid(['a', 'c', 'z'])
  t.deepEqual(await finder.find('z'), ['a', 'b', 'z'])
  t.deepEqual(queried, [])
  finder.avoid(['a', 'b', 'z'])
  t.deepEqual(await finder.find('z'), ['a', 'd', 'e', 'z'], 'a path never loops')
  t.deepEqual(queried, ['c', 'd'], 'b reaches no node that a does not')
  finder.avoid(['a', 'd', 'e', 'z'])
  t.is(await finder.find('z'), undefined)
})

test('a node accepts only a path in which it follows its caller', (t) => {
  const parsePosition = (header: unknown): unknown => {
    const position = parseBody(TUNNEL_STREAM.header, header, 'header')
    checkPosition(position, { self: 'b', caller: 'a' })
    return position
  }
  t.deepEqual(parsePosition({ path: ['a', 'b', 'c'], at: 1 }), {
    path: ['a', 'b', 'c'],
    at: 1,
  })
  for (const header of [
    { path: ['a', 'b'], at: 1 },
    { path: ['a', 'b', 'c'], at: 0 },
    { path: ['a', 'b', 'c'], at: 2 },
    { path: ['a', 'b', 'a'], at: 1 },
    { path: ['a', 'b', 'c', 'd', 'e'], at: 1 },
    { path: ['a', 'b', 3], at: 1 },
    { path: 'abc', at: 1 },
    { path: ['a', 'b', 'c'] },
    null,
  ]) {
    t.throws(() => parsePosition(header), { code: 'INVALID_ARGUMENT' }, JSON.stringify(header))
  }
  const wrongCaller = { path: ['x', 'b', 'c'], at: 1 }
  t.throws(() => parsePosition(wrongCaller), { code: 'PERMISSION_DENIED' })
})
