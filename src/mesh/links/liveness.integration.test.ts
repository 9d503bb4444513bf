/* Tests what a link detects when the peer process dies or hangs, or when this process stalls. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { createInterface } from 'node:readline'
import test, { type ExecutionContext } from 'ava'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { systemClock, type Clock } from '../../base/clock.ts'
import { systemRandom } from '../../base/random.ts'
import { missingAddon } from '../../network/netlink/testing/sandbox.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { DEFAULT_LINK_TIMERS } from './link-interfaces.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { FULL_MESH_MEMBERS_MAX } from '../topology/topology.ts'
import type { MeshHost } from '../mesh.ts'
import type { Member } from '../interfaces.ts'
import type { LossReason } from './session.ts'
import { loopbackMesh, pause } from '../testing/swarm.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

const SCRIPT = fileURLToPath(new URL('../testing/peer-process.ts', import.meta.url))

interface Peer {
  readonly process: ChildProcess
  readonly self: Member
}

interface Fixture {
  readonly mesh: MeshHost
  readonly lost: { peer: string; reason: LossReason }[]
  /** Starts the peer, always with the same key. It dials this mesh at `address`. */
  readonly start: (port: string, address?: string, format?: number) => Promise<Peer>
}

async function createFixture(
  t: ExecutionContext,
  peerDeadAfterMs = 1_500,
  clock: Clock = systemClock,
): Promise<Fixture> {
  const [seed, peerSeed] = [systemRandom.bytes(32), systemRandom.bytes(32)]
  const mesh = await loopbackMesh({ privateKeySeed: seed }, clock)
  const lost: { peer: string; reason: LossReason }[] = []
  mesh.raft.setReceiver({
    onFrame: () => {},
    onLost: (peer, reason) => lost.push({ peer, reason }),
  })
  t.teardown(() => mesh.close())
  const [ownAddress = ''] = mesh.self.addresses
  const start = async (
    port: string,
    address = ownAddress,
    format = LATEST_FORMAT,
  ): Promise<Peer> => {
    const settings = [peerDeadAfterMs, format].map(String)
    const args = [SCRIPT, hex(peerSeed), port, hex(seed), address, ...settings]
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
    t.teardown(() => child.kill('SIGKILL'))
    const [line] = await once(createInterface(child.stdout), 'line')
    return { process: child, self: JSON.parse(String(line)) as Member }
  }
  return { mesh, lost, start }
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}

function reachable(mesh: MeshHost): boolean {
  return mesh.peers()[0]?.reachable === true
}

function portOf(member: Member): string {
  return member.addresses[0]?.split('/').at(-1) ?? ''
}

test.serial(
  'a killed peer is unreachable when its connection closes, and reachable after a restart',
  async (t) => {
    const { mesh, lost, start } = await createFixture(t)
    const first = await start('0')
    mesh.setMembers([first.self])
    await until(() => reachable(mesh))
    const before = await mesh.request(first.self.nodeId, unchecked('pid'), null)
    first.process.kill('SIGKILL')
    await until(() => !reachable(mesh))
    t.deepEqual(lost, [{ peer: first.self.nodeId, reason: 'closed' }])
    const second = await start(portOf(first.self))
    await until(() => reachable(mesh))
    t.not(await mesh.request(second.self.nodeId, unchecked('pid'), null), before)
  },
)

/** An interval that is certain to contain a ping. */
const PING_WINDOW_MS = 2 * DEFAULT_LINK_TIMERS.pingIntervalMs

/** A live peer and a mesh with a simulated clock. */
interface TimedFixture extends Omit<Fixture, 'start'> {
  readonly clock: SimulatedClock
  readonly peer: Peer
  /** Advances the clock far enough to send a ping, then waits for a response. */
  readonly beat: () => Promise<void>
}

async function createTimedFixture(t: ExecutionContext, peerFormat = 1): Promise<TimedFixture> {
  const clock = new SimulatedClock()
  const { mesh, lost, start } = await createFixture(t, 600_000, clock)
  // The peer dials a dead address, so that there is only one connection.
  const peer = await start('0', '/ip4/127.0.0.1/tcp/1', peerFormat)
  mesh.setMembers([peer.self])
  await until(async () => {
    await clock.advance(1)
    return reachable(mesh)
  })
  const receivedBytes = (): number => mesh.measure(peer.self.nodeId)?.receivedBytes ?? 0
  const beat = async (): Promise<void> => {
    const before = receivedBytes()
    await clock.advance(PING_WINDOW_MS)
    await until(() => receivedBytes() > before && mesh.peers()[0]?.rttMs !== undefined)
    // Collect the other responses too, or the next beat could end on one of them, and the simulated
    // clock would run ahead of the peer until the link timed out.
    await mesh.request(peer.self.nodeId, unchecked('pid'), null)
  }
  // A link has a longer timeout until it has measured two round trips.
  await beat()
  await beat()
  return { mesh, lost, clock, peer, beat }
}

/** Returns the liveness timeout of the link, given its measured latency. */
function livenessTimeoutMs({ mesh, peer }: TimedFixture): number {
  return DEFAULT_LINK_TIMERS.deadAfterMs + (mesh.raft.lineOf(peer.self.nodeId)?.lateMs ?? 0)
}

/** Suspends the peer process and reads whatever it has already sent. */
async function suspend({ peer, clock }: TimedFixture): Promise<void> {
  peer.process.kill('SIGSTOP')
  const state = (): string => readFileSync(`/proc/${peer.process.pid}/stat`, 'utf8')
  await until(() => state().includes(') T '))
  await clock.advance(1)
}

const timedTest = testUnless(missingAddon)

timedTest.serial(
  'a hung peer is declared dead after the timeout, and returns when it resumes',
  async (t) => {
    const fixture = await createTimedFixture(t)
    const { mesh, lost, clock, peer, beat } = fixture
    await beat()
    await suspend(fixture)
    const [stoppedMs, limitMs] = [clock.monotonicMs(), livenessTimeoutMs(fixture)]
    t.true(await clock.advanceUntil(() => !reachable(mesh), 2 * limitMs))
    const detectionMs = clock.monotonicMs() - stoppedMs
    t.true(
      detectionMs > limitMs / 3 && detectionMs < limitMs + 500,
      `${detectionMs} of ${limitMs} ms`,
    )
    t.deepEqual(lost, [{ peer: peer.self.nodeId, reason: 'timeout' }])
    peer.process.kill('SIGCONT')
    await until(async () => {
      await clock.advance(1)
      return reachable(mesh)
    })
    t.is(await mesh.request(peer.self.nodeId, unchecked('pid'), null), peer.process.pid)
  },
)

timedTest.serial('sending to a hung peer on a metered link does not keep it alive', async (t) => {
  const fixture = await createTimedFixture(t, 2)
  const { mesh, lost, clock, peer } = fixture
  await fixture.beat()
  mesh.setMembers([{ ...peer.self, isMetered: true }])
  await suspend(fixture)
  // Each frame interrupts idle mode before it would have noticed the silence.
  for (let seconds = 0; seconds < 60; seconds += 3) {
    mesh.raft.send(peer.self.nodeId, Uint8Array.of(1))
    await clock.advance(3_000)
  }
  t.deepEqual(lost, [{ peer: peer.self.nodeId, reason: 'timeout' }])
})

test.serial('a link within a metered site is not metered, unless the peer is old', async (t) => {
  for (const [format, meteredMs] of [
    [3, 10_000],
    [4, 0],
  ] as const) {
    const { mesh, start } = await createFixture(t)
    const { self } = await start('0', undefined, format)
    mesh.setMembers([{ ...self, isMetered: true, sharesUplink: true }])
    await until(() => reachable(mesh))
    t.is(mesh.peer(self.nodeId)?.meteredMs, meteredMs)
  }
})

test.serial('a process exits on its own after closing its mesh', async (t) => {
  const script = fileURLToPath(new URL('../testing/closing-process.ts', import.meta.url))
  const child = spawn(process.execPath, [script], { stdio: 'inherit' })
  t.teardown(() => child.kill('SIGKILL'))
  const [code] = await once(child, 'exit', { signal: timeoutSignal() })
  t.is(code, 0)
})

timedTest.serial('pings keep an idle link up and measure its round-trip time', async (t) => {
  const { mesh, lost, beat } = await createTimedFixture(t)
  for (let beats = 0; beats < 20; beats += 1) await beat()
  t.deepEqual(lost, [])
  t.is(typeof mesh.peers()[0]?.rttMs, 'number')
})

/** Repeatedly stalls this process for a second until the test ends. */
function stallOften(t: ExecutionContext): void {
  const word = new Int32Array(new SharedArrayBuffer(4))
  const timer = setInterval(() => Atomics.wait(word, 0, 0, 1_000), 50)
  t.teardown(() => clearInterval(timer))
}

timedTest.serial('a process that stalls repeatedly still detects a dead peer', async (t) => {
  const fixture = await createTimedFixture(t)
  const { mesh, lost, clock, peer, beat } = fixture
  await beat()
  await suspend(fixture)
  const [stoppedMs, limitMs] = [clock.monotonicMs(), livenessTimeoutMs(fixture)]
  while (reachable(mesh) && clock.monotonicMs() < stoppedMs + 10 * limitMs) {
    clock.stall(1_000)
    await clock.advance(50)
  }
  const detectionMs = clock.monotonicMs() - stoppedMs
  // Each stall delays a timer by 0.8 s. If stalls never counted, detection would take four times as
  // long.
  t.true(detectionMs < limitMs + 2_500, `${detectionMs} of ${limitMs} ms`)
  t.deepEqual(lost, [{ peer: peer.self.nodeId, reason: 'timeout' }])
})

test.serial('a process that stalls repeatedly keeps its link to a live peer', async (t) => {
  const { mesh, lost, start } = await createFixture(t, 60_000)
  const peer = await start('0')
  mesh.setMembers([peer.self])
  await until(() => reachable(mesh))
  stallOften(t)
  await pause(5_000)
  t.deepEqual(lost, [])
})

test.serial('a stall of this process does not count as the peer’s silence', async (t) => {
  const { mesh, lost, start } = await createFixture(t, 20_000)
  const peer = await start('0')
  mesh.setMembers([peer.self])
  await until(() => reachable(mesh))
  await pause(200)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_500)
  await pause(1_000)
  t.deepEqual(lost, [])
  t.is(await mesh.request(peer.self.nodeId, unchecked('pid'), null), peer.process.pid)
})

timedTest.serial(
  'in a large swarm, a silent peer whose kernel responds gets more time',
  async (t) => {
    const fixture = await createTimedFixture(t)
    const { mesh, lost, clock, peer } = fixture
    const others = Array.from({ length: FULL_MESH_MEMBERS_MAX }, () => {
      const { nodeId, peerId } = nodeKey(systemRandom.bytes(32))
      return { nodeId, peerId, addresses: [] }
    })
    // This comes first because a large swarm may send its pings further apart than one beat.
    await fixture.beat()
    mesh.setMembers([peer.self, ...others])
    await suspend(fixture)
    const timeoutMs = livenessTimeoutMs(fixture)
    await clock.advance(timeoutMs + 10_000)
    t.deepEqual(lost, [])
    await clock.advance(7_000)
    t.deepEqual(lost, [{ peer: peer.self.nodeId, reason: 'timeout' }])
  },
)
