import test from 'ava'
import { TEST_SEED } from '../../../base/testing/seed.ts'
import { connectAll } from '../swarm.ts'
import { SimulatedMeshes, type SimulatedMesh } from './simulated-meshes.ts'
import { SERVER_CPU, SimulatedProcess } from './simulated-process.ts'
import { Simulation } from './simulation.ts'
import { unchecked } from '../../../base/testing/mesh-methods.ts'

async function threeMeshes() {
  const meshes = new SimulatedMeshes(TEST_SEED)
  const add = (): Promise<SimulatedMesh> => meshes.add()
  const [a, b, c] = [await add(), await add(), await add()]
  connectAll([a.mesh, b.mesh, c.mesh])
  return { simulation: meshes.simulation, network: meshes.network, a, b, c }
}

const peerOf = (from: SimulatedMesh, to: SimulatedMesh) => from.mesh.peer(to.mesh.self.nodeId)

test('a burst of input delays a timer until all of it has been handled', async (t) => {
  const simulation = new Simulation()
  const process = new SimulatedProcess(simulation, SERVER_CPU)
  let firedMs = 0
  process.after(25, () => (firedMs = process.monotonicMs()))
  for (let job = 0; job < 10; job += 1) {
    simulation.after(0, () => process.onInput(() => process.spend(10)))
  }
  await simulation.runFor(1_000)
  t.is(firedMs, 100)
})

test('idle links stay up, and a machine that loses power is noticed within two seconds', async (t) => {
  const { simulation, a, b, c } = await threeMeshes()
  await simulation.runFor(30_000)
  const { cpuMs } = a.process
  await simulation.runFor(30_000)
  t.true(a.process.cpuMs - cpuMs < 30 * SERVER_CPU.messageMs, 'idle links need few pings')
  t.true((peerOf(a, b)?.sinceMs ?? Infinity) < 1_000)

  b.process.kill()
  const tookMs = await simulation.runUntil(
    'b is lost',
    () => peerOf(a, b)?.reachable === false,
    2_000,
  )
  t.true(tookMs > 500)
  t.true(peerOf(a, c)?.reachable)
})

test('requests go through a tunnel during a partition, and directly after it', async (t) => {
  const { simulation, network, a, b, c } = await threeMeshes()
  network.partition((from, to) => from !== b.ip && to !== b.ip)
  c.mesh.handle(unchecked('echo'), async (body) => body)
  await simulation.runFor(5_000)
  t.is(peerOf(a, c)?.via, b.mesh.self.nodeId)
  const body = 'x'.repeat(300_000)
  t.is(
    await simulation.complete(
      'c responds',
      a.mesh.request(c.mesh.self.nodeId, unchecked('echo'), body),
      5_000,
    ),
    body,
  )

  network.partition()
  await simulation.runFor(30_000)
  t.like(peerOf(a, c), { reachable: true, via: undefined })
})
