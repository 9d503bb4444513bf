/** Tests in this machine's kernel that UDP flows which bypass the balancer return to it. */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { at } from '../../base/assert.ts'
import { udpBackend, virtualServer } from '../testing/conformance-peers.ts'
import { NODE_ADDRESS } from '../testing/kernel-topology.ts'
import { bindInNetns } from '../testing/netns-sockets.ts'
import { TABLE, kernelTest, openDriver, sharedTopology } from './testing/kernel-fixture.ts'

const PORT = 1_700
const topology = sharedTopology()

kernelTest('a flow that the proxy began during a firewall reload is balanced again', async (t) => {
  const { netns, clients, backends, run } = topology()
  const balancer = await openDriver({ netns })
  t.teardown(() => balancer.close())
  const replica = await udpBackend('replica', at(backends, 0))
  t.teardown(() => replica.close())
  await using proxy = createSocket('udp4')
  proxy.on('message', (_text, from) => proxy.send('proxy', from.port, from.address))
  bindInNetns(proxy, netns, PORT)
  await using client = createSocket('udp4')
  await clients.bind(client)
  await balancer.apply([virtualServer(PORT, [replica.backend], 'udp', '0.0.0.0')])

  run(`nft flush chain ip ${TABLE} sk_prerouting`)
  proxy.send('late', client.address().port, clients.address)
  await once(client, 'message')
  await balancer.verify()
  client.send('hello', PORT, NODE_ADDRESS)
  t.is(String((await once(client, 'message'))[0]), 'replica hello')
})
