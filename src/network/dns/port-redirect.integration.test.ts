/** Tests the redirection of DNS queries against this machine's kernel. */
import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { at } from '../../base/assert.ts'
import { RESOLVER_PORT } from '../../base/resolver-port.ts'
import { kernelTest } from '../netlink/testing/sandbox.ts'
import { Overlay } from '../plane/testing/overlay.ts'
import { bindInNetns } from '../testing/netns-sockets.ts'
import { DNS_PORT } from './port-redirect.ts'

const GATEWAY = '10.32.1.1'
const CLIENT_PORT = 40_000

function openSocket(netns: string, address: string, port: number): Socket {
  const socket = createSocket('udp4')
  bindInNetns(socket, netns, port, address)
  return socket
}

kernelTest('a late reply from port 53 does not tie its client to that port', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox)
  const node = at(overlay.nodes, 0)
  await overlay.apply()
  const task = await overlay.task('client', node, [])
  await overlay.apply()
  await using client = openSocket(task.netns, task.address, CLIENT_PORT)
  await using former = openSocket(node.netns, GATEWAY, DNS_PORT)
  await using resolver = openSocket(node.netns, GATEWAY, RESOLVER_PORT)
  const receiver = Promise.race(
    [former, resolver].map((socket) => once(socket, 'message').then(() => socket.address().port)),
  )

  // The flow of this reply's query has been deleted. The firewall may refuse to send it.
  await new Promise((done) => former.send('reply', CLIENT_PORT, task.address, done))
  client.send('query', DNS_PORT, GATEWAY)
  t.is(await receiver, RESOLVER_PORT)
})
