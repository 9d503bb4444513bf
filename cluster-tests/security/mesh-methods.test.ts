/** Calls every mesh method that a real daemon serves, as a worker and with malformed bodies. */
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import test from 'ava'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { isSwarmError } from '../../src/base/errors.ts'
import { systemRandom } from '../../src/base/random.ts'
import { unchecked } from '../../src/base/testing/mesh-methods.ts'
import { readMembership } from '../../src/cluster/membership-file.ts'
import { NODE_KEY_FILE } from '../../src/cluster/swarm-directory.ts'
import { loadOrCreateNodeKey } from '../../src/identity/node-key.ts'
import type { MeshHost } from '../../src/mesh/mesh.ts'
import type { Member } from '../../src/mesh/interfaces.ts'
import { loopbackMesh } from '../../src/mesh/testing/swarm.ts'
import { TestSwarm } from '../harness/swarm.ts'

const CHUNK_EXCHANGE = ['chunks', 'has', 'layer', 'layerIndex', 'locate', 'turn']

/** Before you add a method here, consider what a compromised worker could do with it. */
const OPEN_TO_WORKERS = Object.entries({
  cluster: ['certificate', 'leave', 'outage', 'stepDown', 'stop', 'twins'],
  floating: ['ports', 'states'],
  identity: ['jwt', 'x509'],
  image: [
    ...CHUNK_EXCHANGE,
    'blob',
    'link',
    'manifest',
    'neededFor',
    'progress',
    'pulling',
    'resolve',
    'signatures',
  ],
  leases: ['renew'],
  mesh: ['links', 'packet', 'relays', 'release', 'suspect', 'tunnel'],
  network: ['dial', 'packets', 'peersProgrammed', 'programmed', 'taskStates', 'wireguard'],
  raft: ['feed', 'snapshot', 'unfed'],
  release: CHUNK_EXCHANGE,
  standby: ['sides', 'heartbeat'],
  store: ['propose'],
  volume: [...CHUNK_EXCHANGE, 'pack', 'pair'],
}).flatMap(([area, names]) => names.map((name) => `${area}.${name}`))

/** No method takes this body. */
const MALFORMED = [[-1.5], true]
/** Each of these fits a few schemas, so it reaches some handlers. */
const ODD_BODIES = [undefined, null, -1, '', 'x', [], {}, new Uint8Array(), Uint8Array.of(1, 193)]

interface ServedMethod {
  readonly method: string
  readonly isStream: boolean
  readonly readsBody: boolean
}

function servedMethods(daemon: Daemon): ServedMethod[] {
  const lines = daemon.log().split('\n')
  return lines
    .filter((line) => line.includes('serving a mesh method'))
    .map((line) => JSON.parse(line) as ServedMethod)
}

/** Stops a daemon, and connects a bare mesh with its key to `target`. */
async function replaceWithMesh(daemon: Daemon, target: Member): Promise<MeshHost> {
  await daemon.kill()
  const path = join(daemon.dataDirectory, 'swarm', NODE_KEY_FILE)
  const { seed } = await loadOrCreateNodeKey({ path, unlockKey: undefined }, systemRandom)
  const mesh = await loopbackMesh({ privateKeySeed: seed })
  mesh.setMembers([mesh.self, target])
  await until('the link', () => Promise.resolve(mesh.peer(target.nodeId)?.link === 'up'))
  return mesh
}

/** Calls the mesh's only peer. Returns the error code, or `OK`. */
async function call(mesh: MeshHost, served: ServedMethod, body: unknown): Promise<string> {
  const { nodeId } = defined(mesh.peers()[0], 'peer')
  const method = unchecked(served.method)
  try {
    if (served.isStream) {
      const stream = await mesh.openStream(nodeId, method, body)
      // Ending a stream that has been refused fails too, but only the reader gets the reason.
      await Promise.all([buffer(stream.source), Promise.allSettled([stream.end()])])
    } else {
      await mesh.request(nodeId, method, body)
    }
    return 'OK'
  } catch (error) {
    if (isSwarmError(error)) return error.code
    throw error
  }
}

test('every method checks its caller and its body, and the node keeps running', async (t) => {
  await using swarm = new TestSwarm(4, 179, [{ env: { SKEIN_LOG_LEVEL: 'debug' } }])
  await swarm.start()
  await swarm.form(3)
  const daemon = swarm.node(0)
  const record = defined(await readMembership(join(daemon.dataDirectory, 'swarm')), 'membership')
  const target = defined(
    record.members.find(({ nodeId }) => nodeId === record.nodeId),
    'member',
  )
  await using worker = await replaceWithMesh(swarm.node(3), target)
  await using manager = await replaceWithMesh(swarm.node(2), target)
  const methods = servedMethods(daemon)
  t.log(`${methods.length} methods`)

  const open: string[] = []
  for (const served of methods) {
    const isOpen = (await call(worker, served, MALFORMED)) !== 'PERMISSION_DENIED'
    if (isOpen) open.push(served.method)
    const caller = isOpen ? worker : manager
    if (served.readsBody)
      t.is(await call(caller, served, MALFORMED), 'INVALID_ARGUMENT', served.method)
    for (const body of ODD_BODIES) {
      const subject = `${served.method} with ${JSON.stringify(body)}`
      if (!isOpen) t.is(await call(worker, served, body), 'PERMISSION_DENIED', subject)
      t.notRegex(await call(caller, served, body), /INTERNAL|TIMED_OUT/, subject)
    }
  }
  t.deepEqual(open.toSorted(), OPEN_TO_WORKERS.toSorted())
  t.deepEqual(servedMethods(daemon), methods, 'no handler is registered lazily')

  t.true(daemon.running)
  await skeinOk(daemon, 'node', 'update', '--label-add', 'still=working', 'n1')
})
