/**
 * Preloaded into a real daemon, this module adds simulated workers and measures placements from the
 * inside. It takes orders on a Unix socket next to the API socket (see `manager.ts`).
 *
 * The workers are ordinary records in the store, but have no processes. The daemon is therefore
 * changed in two places: its mesh reports them as reachable instead of dialling them, and they are
 * not added to the Raft group.
 */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'
import { z } from 'zod'
import { EngineClient } from '../../cluster-tests/harness/peers/engine-client.ts'
import { systemRandom } from '../../src/base/random.ts'
import { SwarmMember } from '../../src/cluster/member.ts'
import { RoleReconciler } from '../../src/cluster/roles/role-reconciler.ts'
import { updateNode } from '../../src/control/commands/commands.ts'
import { nodeKey } from '../../src/identity/node-key.ts'
import type { Mesh, PeerState } from '../../src/mesh/interfaces.ts'
import { LATEST_FORMAT } from '../../src/store/format.ts'
import { versionOfSpec } from '../../src/store/specs/spec-version.ts'
import { serviceSpec } from '../../src/store/testing/fixtures.ts'
import { BENCH_IMAGE } from '../image.ts'
import { untilIdle } from '../cpu-time.ts'
import { measure, processCpuMs, type Cost } from './cost.ts'
import { ENVIRONMENT, RESERVATIONS, isAssigned, simulatedNode } from './workloads.ts'
import { untilTasks, verifyPlacement, type Size } from './workloads.ts'

const NODES_PER_TRANSACTION = 100

const apiSocket = process.argv[process.argv.indexOf('--socket') + 1] ?? ''
// The daemon's child processes must not load this module.
delete process.env['NODE_OPTIONS']

const connected = Promise.withResolvers<SwarmMember>()
// oxlint-disable-next-line typescript/unbound-method -- it is called with `this` below
const { connect } = SwarmMember.prototype
SwarmMember.prototype.connect = function (this: SwarmMember): void {
  connect.call(this)
  connected.resolve(this)
}
RoleReconciler.prototype.pass = () => Promise.resolve(Infinity)

function simulateLinks(mesh: Mesh, nodeIds: readonly string[]): void {
  const link = { reachable: true, sinceMs: 0, link: 'up', format: LATEST_FORMAT } as const
  const peers = new Map<string, PeerState>(nodeIds.map((nodeId) => [nodeId, { nodeId, ...link }]))
  mesh.setMembers = () => {}
  mesh.peers = () => [...peers.values()]
  mesh.peer = (nodeId) => peers.get(nodeId)
}

/** Adds the workers, and drains the manager so that it does not start any containers. */
async function addWorkers({ mesh, nodeId, proposer, store }: SwarmMember, count: number) {
  const manager = store.get('nodes', nodeId)
  if (manager === undefined) throw new Error('the swarm has not been initialised')
  const spec = { ...manager.spec, Availability: 'drain' } as const
  await proposer.propose(updateNode(store, { id: nodeId, version: versionOfSpec(manager), spec }))

  const workers = Array.from({ length: count }, (_, number) => {
    const { nodeId: id, peerId } = nodeKey(systemRandom.bytes(32))
    const { subnet: _allocatedByLeader, ...node } = simulatedNode(number)
    const { platform } = manager.description
    return { ...node, id, peerId, description: { ...node.description, platform } }
  })
  simulateLinks(
    mesh,
    workers.map(({ id }) => id),
  )
  for (let start = 0; start < count; start += NODES_PER_TRANSACTION) {
    const batch = workers.slice(start, start + NODES_PER_TRANSACTION)
    await proposer.propose(batch.map((object) => ({ type: 'create', table: 'nodes', object })))
  }
}

async function place(size: Size): Promise<Cost> {
  const member = await connected.promise
  await untilIdle('the daemon', processCpuMs)
  await addWorkers(member, size.nodes)
  await untilIdle('the daemon', processCpuMs)
  const Env = Object.entries(ENVIRONMENT).map(([name, value]) => `${name}=${value}`)
  const spec = serviceSpec('web', size.tasks, {
    TaskTemplate: {
      ContainerSpec: { Image: BENCH_IMAGE, Env },
      Resources: { Reservations: RESERVATIONS },
    },
  })
  const client = new EngineClient(apiSocket)
  const cost = await measure(() =>
    Promise.all([untilTasks(member.store, size.tasks, isAssigned), client.createFromSpec(spec)]),
  )
  verifyPlacement(member.store, [spec])
  return cost
}

const order = z.object({ tasks: z.number(), nodes: z.number() })
const server = createServer((request, response) => {
  json(request)
    .then((body) => place(order.parse(body)))
    .then((cost) => response.end(JSON.stringify(cost)))
    .catch((error: unknown) => response.writeHead(500).end(String(error)))
})
await once(server.listen(`${apiSocket}.bench`).unref(), 'listening')
