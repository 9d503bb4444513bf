import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { queryObjects } from 'node:v8'
import test from 'ava'
import { timeoutSignal } from '../../base/testing/until.ts'
import { systemRandom } from '../../base/random.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { startHost } from './host.ts'
import { components } from '../testing/swarm.ts'

const PEERS = 50
const LIBP2P_DIAL_TIMEOUT_MS = 6_000

test('a handshake may take longer than libp2p allows by default', async (t) => {
  const gate = { isMember: () => true, admitsNonMembers: () => false }
  const start = async (listenAddresses: string[], admitHandshake?: () => Promise<boolean>) => {
    const options = { privateKeySeed: systemRandom.bytes(32), listenAddresses }
    const host = await startHost(components, options, {
      ...gate,
      ...(admitHandshake && { admitHandshake }),
    })
    t.teardown(() => host.stop())
    return host
  }
  const busy = await start(['/ip4/127.0.0.1/tcp/0'], () =>
    sleep(LIBP2P_DIAL_TIMEOUT_MS + 500, true),
  )
  const dialler = await start([])
  const connection = await dialler.dial(busy.addresses()[0] ?? '', undefined, timeoutSignal())
  t.is(connection.status, 'open')
})

test.serial('no memory is retained for peers that are gone', async (t) => {
  const gate = { isMember: () => true, admitsNonMembers: () => false }
  const options = { privateKeySeed: systemRandom.bytes(32), listenAddresses: [] }
  const host = await startHost(components, options, gate)
  t.teardown(() => host.stop())
  // Simulate peers that disconnect immediately.
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  t.teardown(() => server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const dialNewPeer = async (): Promise<void> => {
    const { peerId } = nodeKey(systemRandom.bytes(32))
    const signal = timeoutSignal()
    await t.throwsAsync(host.dial(`/ip4/127.0.0.1/tcp/${port}`, peerId, signal))
  }
  const count = (): number => queryObjects(Uint8Array, { format: 'count' })
  for (let i = 0; i < 5; i += 1) await dialNewPeer()
  const before = count()
  for (let i = 0; i < PEERS; i += 1) await dialNewPeer()
  t.true(count() - before < PEERS / 2)
})
