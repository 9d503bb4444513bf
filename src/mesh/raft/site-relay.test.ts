/* A leader and three workers of one site, on real meshes. The first worker is due each append first. */
import test, { type ExecutionContext } from 'ava'
import { systemRandom } from '../../base/random.ts'
import { until } from '../../base/testing/until.ts'
import type { AppendRequest, Message } from '../../raft/core/message.ts'
import { encodeMessages } from '../../raft/runtime/wire/codec.ts'
import { INFLIGHT_BYTES_MAX } from '../../raft/runtime/options.ts'
import { AppendCache } from './append-cache.ts'
import type { MeshHost } from '../mesh.ts'
import { RaftTransport } from './raft-transport.ts'
import { FEED_METHOD, SiteFeed } from './site-relay.ts'
import { components, connectAll, connected, loopbackMesh } from '../testing/swarm.ts'

function append(index: number, sizeBytes = 1_000): AppendRequest {
  const data = new Uint8Array(systemRandom.bytes(sizeBytes))
  const entries = [{ index: index + 1, term: 3, type: 'normal', data } as const]
  return { type: 'app', from: 1, to: 2, term: 3, logTerm: 3, index, commit: index, entries }
}

/** A mesh with a feed, and what Raft would be given there. */
function member(mesh: MeshHost, leader: MeshHost) {
  const mayLead = (nodeId: string) => nodeId === leader.self.nodeId
  const feed = new SiteFeed({ ...components, mesh, siteOf: () => 'buoy', mayLead })
  const transport = new RaftTransport({ ...components, mesh, feed })
  const got: (readonly [from: string, Message])[] = []
  transport.start({
    onMessage: (from, message) => got.push([from, message]),
    onSnapshot: () => Promise.resolve(),
    onUnreachable: () => {},
  })
  return { id: mesh.self.nodeId, transport, got }
}

async function site(t: ExecutionContext) {
  const start = () => loopbackMesh({ timers: { deadAfterMs: 600_000 } })
  const meshes = await Promise.all([start(), start(), start(), start()])
  t.teardown(() => Promise.all(meshes.map((mesh) => mesh.close())))
  connectAll(meshes)
  await connected(meshes)
  const [head, feeder, second, third] = meshes
  const leader = member(head, head)
  const workers = [member(second, head), member(third, head)] as const
  /** Sends to all, and checks what the second and third worker get. */
  const replicate = async (...messages: readonly Message[]): Promise<void> => {
    for (const { self } of meshes.slice(1)) leader.transport.send(self.nodeId, messages)
    await until(() => workers.every(({ got }) => got.length >= messages.length))
    const wanted = messages.map((message) => [leader.id, message])
    for (const { got } of workers) t.deepEqual(got.splice(0), wanted)
  }
  return { head, feeder, workers, replicate }
}

test('fed appends come as the leader sent them, and small ones do not overtake', async (t) => {
  const { head, feeder, replicate } = await site(t)
  member(feeder, head)
  await replicate(append(1), append(2, 5), append(3), { ...append(4), entries: [] })
})

const MISDEEDS: Readonly<Record<string, (feeder: MeshHost) => Promise<unknown>>> = {
  'forges entries': () => Promise.resolve(encodeMessages([append(1)])),
  'never answers': () => new Promise(() => {}),
  dies: (feeder) => feeder.close(),
}

for (const [misdeed, answer] of Object.entries(MISDEEDS)) {
  test(`the leader stands in for a feeder that ${misdeed}, and names another`, async (t) => {
    const { feeder, replicate } = await site(t)
    const asked = new Set<string>()
    feeder.handle(FEED_METHOD, (body) => {
      asked.add(JSON.stringify(body))
      return answer(feeder)
    })
    await replicate(append(1), append(2, 5))
    await replicate(append(3))
    t.is(asked.size, 1, 'it is asked for the first append alone')
  })
}

test('a worker cannot make another one fetch entries, or send any as the leader', async (t) => {
  const { head, feeder, workers } = await site(t)
  const captured = member(feeder, head)
  const [large, small] = [append(1), append(2, 5)]
  for (const { id } of workers) captured.transport.send(id, [large, small])
  const [whole, referred] = workers
  await until(() => whole.got.length === 2 && referred.got.length > 0)
  t.deepEqual(whole.got[0], [captured.id, large], 'under its own name, which the gate refuses')
  t.deepEqual(referred.got, [[captured.id, small]])
})

test('a shelf hands over what comes later, and forgets the oldest when it is full', async (t) => {
  const bytes = Uint8Array.of(1)
  const { digest } = new AppendCache().put(bytes)
  const shelf = new AppendCache()
  const arrival = shelf.waitFor(digest, new AbortController().signal)
  shelf.put(Uint8Array.of(2))
  shelf.put(bytes)
  t.deepEqual((await arrival).bytes, bytes)
  for (const fill of [1, 2]) shelf.put(new Uint8Array(INFLIGHT_BYTES_MAX / 2).fill(fill))
  t.is(shelf.get(digest), undefined)
})
