import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { parseBody } from '../../base/mesh-method.ts'
import type { Mesh, PeerState } from '../../mesh/interfaces.ts'
import { DUPLICATE_REPORT_MS } from '../../mesh/links/duplicate-identity.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { DUPLICATE_METHOD, DuplicateNotices } from './duplicate-notices.ts'

type Handler = (body: unknown, from: string) => unknown

const ADDRESSES = ['192.0.2.1', '192.0.2.2']

/** Connects the manager n0 and the workers n1 and n2. Those in `silent` do not respond. */
async function connect() {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.updateNode('n0', ({ spec }) => ({ spec: { ...spec, Role: 'manager' } }))
  const { store, clock } = swarm
  const ids = ['n0', 'n1', 'n2']
  const handlers = new Map<string, Handler>()
  const listeners = new Map<string, (peer: PeerState) => void>()
  const silent = new Set<string>()
  const peer = (nodeId: string) => ({ nodeId, reachable: true, address: ADDRESSES[0] }) as PeerState
  const nodes = ids.map((nodeId) => {
    const mesh = {
      self: { nodeId },
      peer,
      peers: () => ids.filter((id) => id !== nodeId).map(peer),
      handle: (_method: unknown, handler: Handler) => handlers.set(nodeId, handler),
      onPeer: (listener: (peer: PeerState) => void) => listeners.set(nodeId, listener),
      request: async (to: string, _method: unknown, body: unknown) => {
        if (silent.has(to)) throw new SwarmError('UNAVAILABLE', 'no link')
        return await handlers.get(to)?.(body, nodeId)
      },
    } as unknown as Mesh
    return new DuplicateNotices({ mesh, store, clock })
  })
  const detect = (observer: string, subject: string): void =>
    listeners.get(observer)?.({ ...peer(subject), duplicateAddresses: ADDRESSES })
  const known = (subject: string) => nodes.map((node) => node.locationsOf(subject))
  return { clock, nodes, handlers, silent, detect, known }
}

test('a clone is reported everywhere while its damaged duplicate keeps reporting', async (t) => {
  const { clock, nodes, known } = await connect()
  for (let reports = 0; reports < 10; reports++) {
    await nodes[0]?.onDamageReport('n1', ADDRESSES[1])
    await clock.advance(DUPLICATE_REPORT_MS / 3)
    t.deepEqual(known('n1'), [ADDRESSES, ADDRESSES, ADDRESSES])
  }
  await clock.advance(DUPLICATE_REPORT_MS)
  t.deepEqual(known('n1'), [undefined, undefined, undefined])
})

test('a damaged node is not a clone unless another machine responds for it', async (t) => {
  const { nodes, silent, known } = await connect()
  silent.add('n1')
  await nodes[0]?.onDamageReport('n1', ADDRESSES[1])
  t.deepEqual(known('n1'), [undefined, undefined, undefined])
})

test('a worker tells a manager about its clone, but cannot report other nodes', async (t) => {
  const { handlers, detect, known } = await connect()
  detect('n1', 'n0')
  t.deepEqual(known('n0'), [ADDRESSES, undefined, undefined])
  t.throws(() => handlers.get('n0')?.(['n2', ...ADDRESSES], 'n1'), { code: 'PERMISSION_DENIED' })
})

test('a notice must have the addresses of both machines', (t) => {
  const notice = ['node', '192.0.2.1', '192.0.2.2']
  t.deepEqual(parseBody(DUPLICATE_METHOD.request, notice, 'notice'), notice)
  t.throws(() => parseBody(DUPLICATE_METHOD.request, notice.slice(0, 2), 'notice'), {
    code: 'INVALID_ARGUMENT',
  })
})
