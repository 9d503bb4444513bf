/* What a link notices when the other process dies, stops, or when this one was busy. */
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
import { DEFAULT_LINK_TIMERS, type LinkTimers } from './link-parts.ts'
import type { MeshHost } from '../mesh.ts'
import type { Member } from '../ports.ts'
import type { LossReason } from './session.ts'
import { loopbackMesh, pause } from '../testing/swarm.ts'

const SCRIPT = fileURLToPath(new URL('../testing/peer-process.ts', import.meta.url))

interface Peer {
  readonly process: ChildProcess
  readonly self: Member
}

interface Scene {
  readonly mesh: MeshHost
  readonly lost: { peer: string; reason: LossReason }[]
  /** Starts the peer, which dials this mesh at `address`; the same key each time. */
  readonly start: (port: string, address?: string) => Promise<Peer>
}

async function scene(
  t: ExecutionContext,
  peerDeadAfterMs = 1_500,
  clock: Clock = systemClock,
  timers: Partial<LinkTimers> = {},
): Promise<Scene> {
  const [seed, peerSeed] = [systemRandom.bytes(32), systemRandom.bytes(32)]
  const mesh = await loopbackMesh({ privateKeySeed: seed, timers }, clock)
  const lost: { peer: string; reason: LossReason }[] = []
  mesh.raft.setReceiver({
    onFrame: () => {},
    onLost: (peer, reason) => lost.push({ peer, reason }),
  })
  t.teardown(() => mesh.close())
  const [own = ''] = mesh.self.addresses
  const start = async (port: string, address = own): Promise<Peer> => {
    const texts = [SCRIPT, hex(peerSeed), port, hex(seed), address, String(peerDeadAfterMs)]
    const child = spawn(process.execPath, texts, { stdio: ['ignore', 'pipe', 'inherit'] })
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
  'a killed process is unreachable by the end of its connection, and reachable after its restart',
  async (t) => {
    const { mesh, lost, start } = await scene(t)
    const first = await start('0')
    mesh.setMembers([first.self])
    await until(() => reachable(mesh))
    const before = await mesh.request(first.self.nodeId, 'pid', null)
    first.process.kill('SIGKILL')
    await until(() => !reachable(mesh))
    t.deepEqual(lost, [{ peer: first.self.nodeId, reason: 'closed' }])
    const second = await start(portOf(first.self))
    await until(() => reachable(mesh))
    t.not(await mesh.request(second.self.nodeId, 'pid', null), before)
  },
)

/** In so long there is a ping. */
const BEAT_MS = 2 * DEFAULT_LINK_TIMERS.pingIntervalMs

/** A peer that answers, and a mesh whose time passes only when the test lets it. */
interface Timed extends Omit<Scene, 'start'> {
  readonly clock: SimulatedClock
  readonly peer: Peer
  /** Lets time pass in which there must be pings, until something came back. */
  readonly beat: () => Promise<void>
}

async function timedScene(t: ExecutionContext, timers: Partial<LinkTimers> = {}): Promise<Timed> {
  const clock = new SimulatedClock()
  const { mesh, lost, start } = await scene(t, 600_000, clock, timers)
  // It finds nobody there, so that there is one connection.
  const peer = await start('0', '/ip4/127.0.0.1/tcp/1')
  mesh.setMembers([peer.self])
  await until(async () => {
    await clock.advance(1)
    return reachable(mesh)
  })
  const receivedBytes = (): number => mesh.measure(peer.self.nodeId)?.receivedBytes ?? 0
  const beat = async (): Promise<void> => {
    const before = receivedBytes()
    await clock.advance(BEAT_MS)
    await until(() => receivedBytes() > before)
  }
  return { mesh, lost, clock, peer, beat }
}

/** After so long a silent peer is dead, on the line as it was measured. */
function silenceMs({ mesh, peer }: Timed): number {
  return DEFAULT_LINK_TIMERS.deadAfterMs + (mesh.raft.lineOf(peer.self.nodeId)?.lateMs ?? 0)
}

/** Stops the process and reads what it has sent. */
async function halt({ peer, clock }: Timed): Promise<void> {
  peer.process.kill('SIGSTOP')
  const state = (): string => readFileSync(`/proc/${peer.process.pid}/stat`, 'utf8')
  await until(() => state().includes(') T '))
  await clock.advance(1)
}

const timedTest = testUnless(missingAddon)

timedTest.serial(
  'a process that hangs is dead after its silence, and back when it goes on',
  async (t) => {
    const all = await timedScene(t)
    const { mesh, lost, clock, peer, beat } = all
    await beat()
    await halt(all)
    const [stoppedMs, limitMs] = [clock.monotonicMs(), silenceMs(all)]
    t.true(await clock.advanceUntil(() => !reachable(mesh), 2 * limitMs))
    const noticedMs = clock.monotonicMs() - stoppedMs
    t.true(noticedMs > limitMs / 3 && noticedMs < limitMs + 500, `${noticedMs} of ${limitMs} ms`)
    t.deepEqual(lost, [{ peer: peer.self.nodeId, reason: 'timeout' }])
    peer.process.kill('SIGCONT')
    await until(async () => {
      await clock.advance(1)
      return reachable(mesh)
    })
    t.is(await mesh.request(peer.self.nodeId, 'pid', null), peer.process.pid)
  },
)

test.serial('a process that closes its mesh ends by itself', async (t) => {
  const script = fileURLToPath(new URL('../testing/closing-process.ts', import.meta.url))
  const child = spawn(process.execPath, [script], { stdio: 'inherit' })
  t.teardown(() => child.kill('SIGKILL'))
  const [code] = await once(child, 'exit', { signal: timeoutSignal() })
  t.is(code, 0)
})

timedTest.serial('an idle link stays up on pings, and they measure the round trip', async (t) => {
  // What ends a wait may be an answer to the last but one ping: it is never older than two beats.
  const deadAfterMs = 3 * BEAT_MS
  const { mesh, lost, beat } = await timedScene(t, { deadAfterMs })
  for (let beats = 0; beats < 20; beats += 1) await beat()
  t.deepEqual(lost, [])
  t.is(typeof mesh.peers()[0]?.rttMs, 'number')
})

/** Holds this process up for a second, again and again, until the end of the test. */
function stallOften(t: ExecutionContext): void {
  const word = new Int32Array(new SharedArrayBuffer(4))
  const timer = setInterval(() => Atomics.wait(word, 0, 0, 1_000), 50)
  t.teardown(() => clearInterval(timer))
}

timedTest.serial('a process that is held up again and again still notices a death', async (t) => {
  const all = await timedScene(t)
  const { mesh, lost, clock, peer, beat } = all
  await beat()
  await halt(all)
  const [stoppedMs, limitMs] = [clock.monotonicMs(), silenceMs(all)]
  while (reachable(mesh) && clock.monotonicMs() < stoppedMs + 10 * limitMs) {
    clock.stall(1_000)
    await clock.advance(50)
  }
  const noticedMs = clock.monotonicMs() - stoppedMs
  // Of each stall 0.8 s pass after a timer was due. If they never counted, it took four times as long.
  t.true(noticedMs < limitMs + 2_500, `${noticedMs} of ${limitMs} ms`)
  t.deepEqual(lost, [{ peer: peer.self.nodeId, reason: 'timeout' }])
})

test.serial('a process that is held up again and again still hears the living', async (t) => {
  const { mesh, lost, start } = await scene(t, 60_000)
  const peer = await start('0')
  mesh.setMembers([peer.self])
  await until(() => reachable(mesh))
  stallOften(t)
  await pause(5_000)
  t.deepEqual(lost, [])
})

test.serial('a stall of this process is not held against the peer', async (t) => {
  const { mesh, lost, start } = await scene(t, 20_000)
  const peer = await start('0')
  mesh.setMembers([peer.self])
  await until(() => reachable(mesh))
  await pause(200)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_500)
  await pause(1_000)
  t.deepEqual(lost, [])
  t.is(await mesh.request(peer.self.nodeId, 'pid', null), peer.process.pid)
})
