/**
 * Tests raft-ts over real meshes: replication, a maximum-size command, a lost leader and a late
 * member.
 */
import test, { type ExecutionContext } from 'ava'
import { until } from '../../base/testing/until.ts'
import { systemClock } from '../../base/clock.ts'
import type { CommittedEntry, StateMachine } from '../../raft/index.ts'
import { MemoryLogStore, MemorySnapshotStore, Raft } from '../../raft/index.ts'
import { COMMAND_BYTES_MAX } from '../../raft/runtime/options.ts'
import type { MeshHost } from '../mesh.ts'
import { RaftTransport } from './raft-transport.ts'
import { components, connectAll, waitUntilConnected, loopbackMesh } from '../testing/swarm.ts'

/** A state machine that records the length of every command. */
class LengthRecorder implements StateMachine<number> {
  lengths: number[] = []
  restores = 0

  apply(entries: readonly CommittedEntry[]): readonly number[] {
    return entries.map(({ data }) => this.lengths.push(data.length))
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    yield await Promise.resolve(Buffer.from(JSON.stringify(this.lengths)))
  }

  async restore(source: AsyncIterable<Uint8Array>): Promise<void> {
    const chunks: Uint8Array[] = []
    for await (const chunk of source) chunks.push(chunk)
    this.lengths = JSON.parse(Buffer.concat(chunks).toString()) as number[]
    this.restores += 1
  }
}

interface Member {
  readonly mesh: MeshHost
  readonly machine: LengthRecorder
  readonly raft: Raft<number>
}

async function startMember(
  t: ExecutionContext,
  mesh: MeshHost,
  voters?: string[],
): Promise<Member> {
  const machine = new LengthRecorder()
  const stores = { logStore: new MemoryLogStore(), snapshotStore: new MemorySnapshotStore() }
  const servers = voters?.map((id) => ({ id, address: '', suffrage: 'voter' }) as const)
  if (servers !== undefined) await Raft.bootstrap(stores, servers)
  const transport = new RaftTransport({ mesh, log: components.log })
  const raft = await Raft.open(
    { ...stores, ...components, transport, stateMachine: machine },
    { id: mesh.self.nodeId, address: '', trailingEntries: 10 },
  )
  t.teardown(() => raft.shutdown())
  return { mesh, machine, raft }
}

async function startGroup(t: ExecutionContext, size: number): Promise<Member[]> {
  const meshes = await Promise.all(Array.from({ length: size }, () => loopbackMesh()))
  t.teardown(() => Promise.all(meshes.map((mesh) => mesh.close())))
  connectAll(meshes)
  await waitUntilConnected(meshes)
  const voters = meshes.map((mesh) => mesh.self.nodeId)
  const members = await Promise.all(meshes.map((mesh) => startMember(t, mesh, voters)))
  await until(() => leaderOf(members) !== undefined)
  return members
}

function leaderOf(members: readonly Member[]): Member | undefined {
  return members.find(({ raft }) => raft.role === 'leader')
}

test.serial('a group replicates commands of every size over the mesh', async (t) => {
  const members = await startGroup(t, 3)
  const leader = leaderOf(members)
  const lengths = [...Array.from({ length: 200 }, (_, n) => n + 1), 100_000, COMMAND_BYTES_MAX]
  await Promise.all(lengths.map(async (length) => leader?.raft.apply(new Uint8Array(length))))
  await until(() => members.every(({ machine }) => machine.lengths.length === lengths.length))
  for (const { machine } of members) t.deepEqual(machine.lengths, leader?.machine.lengths)
  t.is(leaderOf(members), leader)
})

test.serial('when the leader stops, another is elected quickly and nothing is lost', async (t) => {
  const members = await startGroup(t, 3)
  const leader = leaderOf(members)
  await leader?.raft.apply(new Uint8Array(1))
  const survivors = members.filter((other) => other !== leader)
  const startMs = systemClock.monotonicMs()
  await leader?.mesh.close()
  await until(() => leaderOf(survivors) !== undefined)
  t.log(`a new leader after ${Math.round(systemClock.monotonicMs() - startMs)} ms`)
  await leaderOf(survivors)?.raft.apply(new Uint8Array(2))
  await until(() => survivors.every(({ machine }) => machine.lengths.length === 2))
  t.deepEqual(survivors[0]?.machine.lengths, [1, 2])
})

test.serial('a member that joins later receives the state as a snapshot', async (t) => {
  const members = await startGroup(t, 1)
  const [leader] = members
  if (leader === undefined) throw new Error('no member')
  for (let n = 1; n <= 100; n += 1) await leader.raft.apply(new Uint8Array(n))
  await leader.raft.snapshot()
  const mesh = await loopbackMesh()
  t.teardown(() => mesh.close())
  connectAll([leader.mesh, mesh])
  const newMember = await startMember(t, mesh)
  await leader.raft.addLearner(mesh.self.nodeId, '')
  await until(() => newMember.machine.lengths.length === 100)
  t.is(newMember.machine.restores, 1)
  await leader.raft.apply(new Uint8Array(101))
  await until(() => newMember.machine.lengths.length === 101)
  t.deepEqual(newMember.machine.lengths, leader.machine.lengths)
})
