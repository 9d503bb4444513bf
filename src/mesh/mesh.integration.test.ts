/* Tests requests, streams and links between real meshes on loopback. */
import test from 'ava'
import { timeoutSignal, until } from '../base/testing/until.ts'
import { SwarmError } from '../base/errors.ts'
import { systemRandom } from '../base/random.ts'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import { MESH_PROTOCOL_VERSION, decodeControl, encodeControl } from './streams/control-message.ts'
import type { Hello } from './streams/control-message.ts'
import { startHost } from './transport/host.ts'
import type { Member } from './interfaces.ts'
import { CONTROL_PROTOCOL, RAFT_PROTOCOL, type LossReason } from './links/session.ts'
import { STREAM_PROTOCOL } from './streams/stream-lane.ts'
import { JOIN_PROTOCOL } from './join/join-message.ts'
import {
  components,
  connectAll,
  waitUntilConnected,
  rejectionOf,
  loopbackMesh,
  pause,
} from './testing/swarm.ts'
import { DUPLICATE_REPORT_MS, DuplicateDetector } from './links/duplicate-identity.ts'
import { unchecked } from '../base/testing/mesh-methods.ts'

test.serial('three members exchange requests, and the caller is authenticated', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  await using c = await loopbackMesh()
  const meshes = [a, b, c]
  for (const mesh of meshes) {
    mesh.handle(unchecked('who'), (body, from) =>
      Promise.resolve({ body, from, me: mesh.self.nodeId }),
    )
  }
  connectAll(meshes)
  await waitUntilConnected(meshes)
  for (const from of meshes) {
    for (const to of meshes.filter((mesh) => mesh !== from)) {
      const response = await from.request(to.self.nodeId, unchecked('who'), { x: [1, 'two', true] })
      t.deepEqual(response, {
        body: { x: [1, 'two', true] },
        from: from.self.nodeId,
        me: to.self.nodeId,
      })
    }
  }
})

test.serial('members advertise the formats they can read, unlike in release 0.1.0', async (t) => {
  await using a = await loopbackMesh({ format: 7 })
  await using b = await loopbackMesh({ format: 1 })
  connectAll([a, b])
  await waitUntilConnected([a, b])
  t.is(b.peers()[0]?.format, 7)
  t.is(b.peers()[0]?.address, '127.0.0.1')
  t.is(b.raft.formatOf(a.self.nodeId), 7)
  t.is(a.raft.formatOf(b.self.nodeId), 1)
  await a.close()
  await until(() => b.peers()[0]?.reachable === false)
  t.is(b.raft.formatOf(a.self.nodeId), undefined)
  t.is(b.peers()[0]?.format, 7, 'the format is remembered')
  const hello = { type: 'hello', version: MESH_PROTOCOL_VERSION, nodeId: 'n', incarnation: 'i' }
  t.deepEqual(decodeControl(encodeControl(hello as Hello)), { ...hello, format: 1 })
})

test.serial(
  'a member with another mesh protocol version is distinguished from a dead one',
  async (t) => {
    await using a = await loopbackMesh()
    await using b = await loopbackMesh({ version: MESH_PROTOCOL_VERSION + 1 })
    connectAll([a, b])
    await until(() => a.peers()[0]?.foreignVersion === MESH_PROTOCOL_VERSION + 1)
    await until(() => b.peers()[0]?.foreignVersion === MESH_PROTOCOL_VERSION)
    t.false(a.peers()[0]?.reachable)
  },
)

test.serial('a handler’s error arrives with its code, any other error as INTERNAL', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  b.handle(unchecked('stale'), () =>
    Promise.reject(new SwarmError('OUT_OF_SEQUENCE', 'service "x": changed')),
  )
  b.handle(unchecked('odd'), () => Promise.reject(new TypeError('odd')))
  connectAll([a, b])
  await waitUntilConnected([a, b])
  const to = b.self.nodeId
  const stale = await rejectionOf(a.request(to, unchecked('stale'), null))
  t.is(stale.code, 'OUT_OF_SEQUENCE')
  t.is(stale.message, 'service "x": changed')
  t.is((await rejectionOf(a.request(to, unchecked('odd'), null))).code, 'INTERNAL')
  t.is((await rejectionOf(a.request(to, unchecked('absent'), null))).code, 'UNIMPLEMENTED')
  t.is((await rejectionOf(a.request('nobody', unchecked('stale'), null))).code, 'UNAVAILABLE')
  const tooLarge = new Uint8Array(3 * 1024 * 1024)
  t.is((await rejectionOf(a.request(to, unchecked('stale'), tooLarge))).code, 'INVALID_ARGUMENT')
})

test.serial('a request ends at its deadline or when aborted, and the link survives', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  b.handle(unchecked('never'), () => new Promise(() => {}))
  b.handle(unchecked('now'), () => Promise.resolve('now'))
  connectAll([a, b])
  await waitUntilConnected([a, b])
  const to = b.self.nodeId
  t.is(
    (await rejectionOf(a.request(to, unchecked('never'), null, { timeoutMs: 50 }))).code,
    'TIMED_OUT',
  )
  const controller = new AbortController()
  const aborted = rejectionOf(
    a.request(to, unchecked('never'), null, { signal: controller.signal }),
  )
  controller.abort()
  t.is((await aborted).code, 'ABORTED')
  t.is(await a.request(to, unchecked('now'), null), 'now')
})

test.serial('hundreds of concurrent requests each get their own response', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  b.handle(unchecked('double'), (body) => Promise.resolve(Number(body) * 2))
  connectAll([a, b])
  await waitUntilConnected([a, b])
  const numbers = Array.from({ length: 500 }, (_, index) => index)
  const responses = await Promise.all(
    numbers.map((number) => a.request(b.self.nodeId, unchecked('double'), number)),
  )
  t.deepEqual(
    responses,
    numbers.map((number) => number * 2),
  )
})

test.serial('a response of one megabyte arrives intact', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  const large = systemRandom.bytes(1024 * 1024)
  b.handle(unchecked('large'), () => Promise.resolve(large))
  connectAll([a, b])
  await waitUntilConnected([a, b])
  const response = await a.request(b.self.nodeId, unchecked('large'), null)
  t.true(response instanceof Uint8Array && Buffer.from(large).equals(response))
})

test.serial('simultaneous dials from both sides result in one connection', async (t) => {
  let duplicateRounds = 0
  for (let round = 0; round < 4; round += 1) {
    await using a = await loopbackMesh({ timers: { dialYieldMs: 0 } })
    await using b = await loopbackMesh({ timers: { dialYieldMs: 0 } })
    b.handle(unchecked('ping'), () => Promise.resolve('pong'))
    connectAll([a, b])
    await waitUntilConnected([a, b])
    await pause(50)
    if (a.connectionCount() > 1) duplicateRounds += 1
    t.is(await a.request(b.self.nodeId, unchecked('ping'), null), 'pong')
    await until(() => a.connectionCount() === 1 && b.connectionCount() === 1)
    t.true(a.peers()[0]?.reachable)
    t.is(await a.request(b.self.nodeId, unchecked('ping'), null), 'pong')
  }
  t.log(`${duplicateRounds} of 4 rounds had two connections at first`)
})

test.serial('a non-member may connect, but cannot open a stream for any protocol', async (t) => {
  await using member = await loopbackMesh()
  await using other = await loopbackMesh()
  connectAll([member, other])
  await waitUntilConnected([member, other])
  const nonMember = await startHost(
    components,
    { privateKeySeed: systemRandom.bytes(32), listenAddresses: [] },
    { isMember: () => false, admitsNonMembers: () => false },
  )
  t.teardown(() => nonMember.stop())
  const { peerId, addresses } = member.self
  for (const protocol of [CONTROL_PROTOCOL, RAFT_PROTOCOL, STREAM_PROTOCOL, JOIN_PROTOCOL]) {
    await t.throwsAsync(async () => {
      const signal = timeoutSignal()
      const connection = await nonMember.dial(addresses[0] ?? '', peerId, signal)
      await connection.newStream(protocol, { signal })
    })
  }
})

test.serial(
  'while joins are accepted, a non-member can reach only the join protocol',
  async (t) => {
    await using member = await loopbackMesh()
    member.serveJoins({
      rootPublicKey: () => new Uint8Array(32),
      certificate: () => undefined,
      secrets: () => ({ worker: 'w', manager: 'm', once: [] }),
      admit: () => Promise.resolve(null),
    })
    const nonMember = await startHost(
      components,
      { privateKeySeed: systemRandom.bytes(32), listenAddresses: [] },
      { isMember: () => false, admitsNonMembers: () => false },
    )
    t.teardown(() => nonMember.stop())
    const signal = timeoutSignal()
    const connection = await nonMember.dial(member.self.addresses[0] ?? '', undefined, signal)
    for (const protocol of [CONTROL_PROTOCOL, RAFT_PROTOCOL, STREAM_PROTOCOL]) {
      const stream = await connection.newStream(protocol, { signal })
      if (stream.status === 'open') {
        await new Promise((resolve) => stream.addEventListener('close', resolve))
      }
      t.is(stream.status, 'reset', protocol)
    }
    const join = await connection.newStream(JOIN_PROTOCOL, { signal })
    t.is(join.status, 'open')
  },
)

test.serial('a non-member is limited to one join stream at a time', async (t) => {
  await using member = await loopbackMesh()
  member.serveJoins({
    rootPublicKey: () => new Uint8Array(32),
    certificate: () => undefined,
    secrets: () => ({ worker: 'w', manager: 'm', once: [] }),
    admit: () => Promise.resolve(null),
  })
  const nonMember = await startHost(
    components,
    { privateKeySeed: systemRandom.bytes(32), listenAddresses: [] },
    { isMember: () => false, admitsNonMembers: () => false },
  )
  t.teardown(() => nonMember.stop())
  const signal = timeoutSignal()
  const connection = await nonMember.dial(member.self.addresses[0] ?? '', undefined, signal)
  const joins = await Promise.allSettled(
    Array.from({ length: 3 }, () => connection.newStream(JOIN_PROTOCOL, { signal })),
  )
  await until(() => joins.filter(isOpen).length <= 1)
  t.pass()
})

function isOpen(result: PromiseSettledResult<{ readonly status: string }>): boolean {
  return result.status === 'fulfilled' && result.value.status === 'open'
}

test.serial('a removed member is disconnected immediately and cannot reconnect', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  a.handle(unchecked('x'), () => Promise.resolve('x'))
  connectAll([a, b])
  await waitUntilConnected([a, b])
  a.setMembers([a.self])
  await until(() => b.peers().every((peer) => !peer.reachable))
  await pause(700)
  t.false(b.peers()[0]?.reachable)
  t.deepEqual(a.peers(), [])
  connectAll([a, b])
  await waitUntilConnected([a, b])
  t.is(await b.request(a.self.nodeId, unchecked('x'), null), 'x')
})

test.serial(
  'a stopped peer is unreachable immediately, and reachable soon after it restarts',
  async (t) => {
    const privateKeySeed = systemRandom.bytes(32)
    await using a = await loopbackMesh()
    const first = await loopbackMesh({ privateKeySeed })
    const b = first.self
    connectAll([a, first])
    await waitUntilConnected([a, first])
    const changes: boolean[] = []
    const unsubscribe = a.onPeer((peer) => changes.push(peer.reachable))
    const reasons: LossReason[] = []
    a.raft.setReceiver({ onFrame: () => {}, onLost: (_peer, reason) => reasons.push(reason) })
    await first.close()
    await until(() => a.peers()[0]?.reachable === false)
    t.deepEqual(reasons, ['closed'], 'the loss was detected without a timeout')
    await using second = await loopbackMesh({ privateKeySeed, listenAddresses: b.addresses })
    connectAll([a, second])
    await waitUntilConnected([a, second])
    t.deepEqual(changes.slice(0, 2), [false, true])
    unsubscribe()
  },
)

test.serial('a pending request fails when the peer stops', async (t) => {
  await using a = await loopbackMesh()
  const b = await loopbackMesh()
  b.handle(unchecked('never'), () => new Promise(() => {}))
  connectAll([a, b])
  await waitUntilConnected([a, b])
  const pending = rejectionOf(a.request(b.self.nodeId, unchecked('never'), null))
  await pause(50)
  await b.close()
  t.is((await pending).code, 'UNAVAILABLE')
})

test.serial('twelve members behind one IP address can all connect to the same node', async (t) => {
  await using hub = await loopbackMesh()
  const others = await Promise.all(Array.from({ length: 12 }, () => loopbackMesh()))
  t.teardown(() => Promise.all(others.map((mesh) => mesh.close())))
  hub.setMembers(others.map((mesh): Member => ({ ...mesh.self, addresses: [] })))
  for (const mesh of others) mesh.setMembers([hub.self])
  await until(() => hub.peers().every((peer) => peer.reachable))
  t.is(hub.peers().length, 12)
})

test.serial('a member is reached at its second address when the first is dead', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  b.setMembers([{ ...a.self, addresses: [] }])
  a.setMembers([{ ...b.self, addresses: ['/ip4/127.0.0.1/tcp/1', ...b.self.addresses] }])
  await waitUntilConnected([a, b])
  t.pass()
})

test.serial('when one peer returns, the others are redialled soon', async (t) => {
  const timers = { backoffMinMs: 100, backoffMaxMs: 600_000 }
  const clock = new SimulatedClock()
  await using a = await loopbackMesh({ timers }, clock)
  const seeds = [systemRandom.bytes(32), systemRandom.bytes(32)]
  const first = await Promise.all(seeds.map((privateKeySeed) => loopbackMesh({ privateKeySeed })))
  const members = first.map((mesh) => mesh.self)
  for (const mesh of first) await mesh.close()
  a.setMembers(members)
  // After ten minutes of failed dials, the next attempts are minutes away.
  for (let steps = 0; steps < 60; steps += 1) {
    await clock.advance(10_000)
    await pause(2)
  }
  const second = await Promise.all(
    members.map((member, index) =>
      loopbackMesh({
        privateKeySeed: seeds[index] ?? new Uint8Array(32),
        listenAddresses: member.addresses,
        timers,
      }),
    ),
  )
  t.teardown(() => Promise.all(second.map((mesh) => mesh.close())))
  second[0]?.setMembers([a.self])
  second[1]?.setMembers([{ ...a.self, addresses: [] }])
  await until(() => a.peers().some((peer) => peer.reachable))
  await clock.advance(500)
  await until(() => a.peers().every((peer) => peer.reachable))
  t.pass()
})

test.serial('an announced address replaces the listen address', async (t) => {
  await using a = await loopbackMesh({ announceAddresses: ['/ip4/192.0.2.1/tcp/2377'] })
  t.deepEqual(a.self.addresses, ['/ip4/192.0.2.1/tcp/2377'])
})

test.serial('a non-member can make an inquiry, and its key is authenticated', async (t) => {
  await using requester = await loopbackMesh()
  await using mesh = await loopbackMesh()
  const inquire = (body: unknown): Promise<unknown> =>
    requester.inquire(mesh.self, { body, signal: timeoutSignal() })
  t.is((await rejectionOf(inquire(1))).code, 'UNAVAILABLE')
  const authority = { secrets: () => ({ worker: '', manager: '', once: [] }) }
  mesh.serveJoins(authority as never)
  mesh.serveInquiries((body, nodeId) => Promise.resolve([body, nodeId]))
  t.deepEqual(await inquire('why'), ['why', requester.self.nodeId])
})

test.serial('an inquiry that shares a connection with a link leaves it open', async (t) => {
  await using mesh = await loopbackMesh()
  // This node does not listen, so its own dial is the only way to connect.
  await using requester = await loopbackMesh({ listenAddresses: [] })
  mesh.setMembers([requester.self])
  mesh.handle(unchecked('echo'), (body) => Promise.resolve(body))
  mesh.serveInquiries(() => until(() => requester.peers()[0]?.reachable === true))
  const changes: boolean[] = []
  requester.onPeer(({ reachable }) => changes.push(reachable))
  requester.setMembers([mesh.self])
  // Keep inquiries going, so that one of them coincides with the dial.
  const inquiries: Promise<unknown>[] = []
  while (changes.length === 0) {
    const inquiry = requester.inquire(mesh.self, { body: 1, signal: timeoutSignal() })
    inquiries.push(inquiry)
    await pause(5)
  }
  await Promise.allSettled(inquiries)
  t.is(await requester.request(mesh.self.nodeId, unchecked('echo'), 1), 1)
  t.deepEqual(changes, [true])
})

test.serial(
  'a member with two addresses that keeps restarting at new ones is not a clone',
  async (t) => {
    await using observer = await loopbackMesh()
    const privateKeySeed = systemRandom.bytes(32)
    for (const hosts of [[1, 2], [3, 4], [2, 1], [4], [1, 2], [3]]) {
      const listenAddresses = hosts.map((host) => `/ip4/127.0.0.${host}/tcp/0`)
      await using member = await loopbackMesh({ privateKeySeed, listenAddresses })
      member.handle(unchecked('hosts'), () => Promise.resolve(hosts))
      connectAll([observer, member])
      await waitUntilConnected([observer, member])
      // The response follows that to the first ping, which is what the detector sees.
      t.deepEqual(await observer.request(member.self.nodeId, unchecked('hosts'), {}), hosts)
      t.is(observer.peer(member.self.nodeId)?.duplicateAddresses, undefined)
    }
  },
)

test.serial('two machines with the same identity are distinguished from one that restarts', (t) => {
  const detector = new DuplicateDetector()
  const starts = ['first', 'second', 'first', 'second', 'third', 'fourth']
  const found = starts.map((incarnation, atMs) => detector.record(incarnation, incarnation, atMs))
  t.deepEqual(found, [false, false, true, false, false, false])
  t.deepEqual(detector.duplicateAddresses(10), ['first', 'second'])
  t.is(detector.duplicateAddresses(DUPLICATE_REPORT_MS + 10), undefined)
})
