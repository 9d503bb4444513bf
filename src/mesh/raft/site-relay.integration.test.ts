/*
 * Tests a leader and three workers of one site over real meshes. Each append is sent to the first
 * worker first.
 */
import test, { type ExecutionContext } from 'ava'
import { systemRandom } from '../../base/random.ts'
import { until } from '../../base/testing/until.ts'
import type { AppendRequest, Message } from '../../raft/core/message.ts'
import { encodeMessages } from '../../raft/runtime/wire/codec.ts'
import { INFLIGHT_BYTES_MAX } from '../../raft/runtime/options.ts'
import { AppendCache } from './append-cache.ts'
import type { MeshHost } from '../mesh.ts'
import { RaftTransport } from './raft-transport.ts'
import { RELAY_FETCH_METHOD, SiteRelay } from './site-relay.ts'
import { components, connectAll, waitUntilConnected, loopbackMesh } from '../testing/swarm.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

function append(index: number, sizeBytes = 1_000): AppendRequest {
  const data = new Uint8Array(systemRandom.bytes(sizeBytes))
  const entries = [{ index: index + 1, term: 3, type: 'normal', data } as const]
  return { type: 'app', from: 1, to: 2, term: 3, logTerm: 3, index, commit: index, entries }
}

/** Adds a site relay to a mesh and records the messages that Raft would receive. */
function attachRelay(mesh: MeshHost, leader: MeshHost) {
  const mayLead = (nodeId: string) => nodeId === leader.self.nodeId
  const siteRelay = new SiteRelay({ ...components, mesh, siteOf: () => 'buoy', mayLead })
  const transport = new RaftTransport({ ...components, mesh, relay: siteRelay })
  const received: (readonly [from: string, Message])[] = []
  transport.start({
    onMessage: (from, message) => received.push([from, message]),
    onSnapshot: () => Promise.resolve(),
    onUnreachable: () => {},
  })
  return { id: mesh.self.nodeId, transport, received }
}

async function createSite(t: ExecutionContext) {
  const start = () => loopbackMesh({ timers: { deadAfterMs: 600_000 } })
  const meshes = await Promise.all([start(), start(), start(), start()])
  t.teardown(() => Promise.all(meshes.map((mesh) => mesh.close())))
  connectAll(meshes)
  await waitUntilConnected(meshes)
  const [leaderMesh, relay, second, third] = meshes
  const leader = attachRelay(leaderMesh, leaderMesh)
  const workers = [attachRelay(second, leaderMesh), attachRelay(third, leaderMesh)] as const
  /** Sends to all workers and checks what the second and third receive. */
  const replicate = async (...messages: readonly Message[]): Promise<void> => {
    for (const { self } of meshes.slice(1)) leader.transport.send(self.nodeId, messages)
    await until(() => workers.every(({ received }) => received.length >= messages.length))
    const expected = messages.map((message) => [leader.id, message])
    for (const { received } of workers) t.deepEqual(received.splice(0), expected)
  }
  return { leaderMesh, relay, workers, replicate }
}

test('relayed appends arrive as the leader sent them, and small ones do not overtake them', async (t) => {
  const { leaderMesh, relay, replicate } = await createSite(t)
  attachRelay(relay, leaderMesh)
  await replicate(append(1), append(2, 5), append(3), { ...append(4), entries: [] })
})

const FAILURES: Readonly<Record<string, (relay: MeshHost) => Promise<unknown>>> = {
  'forges entries': () => Promise.resolve(encodeMessages([append(1)])),
  'never responds': () => new Promise(() => {}),
  dies: (relay) => relay.close(),
}

for (const [failure, respond] of Object.entries(FAILURES)) {
  test(`the leader takes over from a relay that ${failure}, and picks another`, async (t) => {
    const { relay, replicate } = await createSite(t)
    const requests = new Set<string>()
    relay.handle(unchecked(RELAY_FETCH_METHOD.name), (body) => {
      requests.add(JSON.stringify(body))
      return respond(relay)
    })
    await replicate(append(1), append(2, 5))
    await replicate(append(3))
    t.is(requests.size, 1, 'the faulty relay is asked only for the first append')
  })
}

test('a worker cannot make another worker fetch entries, or send entries as the leader', async (t) => {
  const { leaderMesh, relay, workers } = await createSite(t)
  const rogue = attachRelay(relay, leaderMesh)
  const [large, small] = [append(1), append(2, 5)]
  for (const { id } of workers) rogue.transport.send(id, [large, small])
  const [fullReceiver, digestReceiver] = workers
  await until(() => fullReceiver.received.length === 2 && digestReceiver.received.length > 0)
  t.deepEqual(
    fullReceiver.received[0],
    [rogue.id, large],
    'attributed to the worker itself, which the gate rejects',
  )
  t.deepEqual(digestReceiver.received, [[rogue.id, small]])
})

test('the cache delivers a later append to its waiter, and evicts the oldest when full', async (t) => {
  const bytes = Uint8Array.of(1)
  const { digest } = new AppendCache().put(bytes)
  const cache = new AppendCache()
  const arrival = cache.waitFor(digest, new AbortController().signal)
  cache.put(Uint8Array.of(2))
  cache.put(bytes)
  t.deepEqual((await arrival).bytes, bytes)
  for (const fill of [1, 2]) cache.put(new Uint8Array(INFLIGHT_BYTES_MAX / 2).fill(fill))
  t.is(cache.get(digest), undefined)
})
