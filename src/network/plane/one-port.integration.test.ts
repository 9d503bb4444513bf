/**
 * Tests a client that connects to several nodes from one source port and reaches the same replica
 * through each.
 */
import { at } from '../../base/assert.ts'
import { kernelTest } from '../netlink/testing/sandbox.ts'
import { CLIENT_ADDRESS, Overlay } from './testing/overlay.ts'

const PUBLISHED_PORT = 8080
const CLIENT_PORT = 4999

/** Replies to each word with the sender's address and port, and keeps the connection open. */
const SERVER = `
  require('net').createServer((socket) => {
    const { remoteAddress, remotePort } = socket
    socket.on('data', (word) => socket.write(word + ' ' + remoteAddress + ' ' + remotePort))
    socket.on('error', () => {})
  }).listen(80, '0.0.0.0')`

/**
 * Connects to all nodes, sends on each connection in turn for two rounds, and prints the replies.
 */
const CLIENT = `
  const { connect } = require('net')
  const { once } = require('events')
  const dial = async (host) => {
    const socket = connect({ host, port: ${PUBLISHED_PORT}, localPort: ${CLIENT_PORT} })
    await once(socket, 'connect')
    return socket
  }
  const main = async () => {
    const sockets = []
    for (const host of process.argv.slice(1)) sockets.push(await dial(host))
    const heard = []
    for (const word of ['first', 'second']) {
      for (const socket of sockets) {
        socket.write(word)
        heard.push(String((await once(socket, 'data'))[0]))
      }
    }
    for (const socket of sockets) socket.destroy()
    process.stdout.write(heard.join('\\n'))
  }
  setTimeout(() => process.exit(3), 100000).unref()
  main().catch((error) => { process.stdout.write(String(error)); process.exit(1) })`

kernelTest('one client port reaches the same replica through every node', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 3)
  overlay.network('front', '10.96.0.0/24')
  for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
  const replica = await overlay.task('a3', at(overlay.nodes, 2), ['front'])
  for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
  overlay.start(replica.netns, [process.execPath, '-e', SERVER])
  overlay.run(replica.netns, `until ss -Hltn sport = 80 | grep -q .; do sleep 0.05; done`)
  for (const { netns, address } of overlay.nodes) {
    overlay.run(
      netns,
      `nft 'table ip balancer { chain pre { type nat hook prerouting priority dstnat;
        ip daddr ${address} tcp dport ${PUBLISHED_PORT} dnat to ${replica.address}:80; }; }'`,
    )
  }
  const hosts = overlay.nodes.map(({ address }) => address)
  // The connection through the first node keeps the original port, so test the nodes in both
  // orders.
  for (const order of [hosts, hosts.toReversed()]) {
    const command = `'${process.execPath}' -e "$(cat <<'N'\n${CLIENT}\nN\n)" ${order.join(' ')} || true`
    const replies = overlay.run(overlay.client, command).split('\n')
    t.log(replies.join('; '))
    const ports = replies.map((line) => line.split(' ').at(-1))
    t.deepEqual(
      replies.map((line) => line.split(' ').slice(0, 2)),
      ['first', 'second'].flatMap((word) => hosts.map(() => [word, CLIENT_ADDRESS])),
    )
    t.is(new Set(ports).size, hosts.length)
    t.deepEqual(ports.slice(0, hosts.length), ports.slice(hosts.length))
  }
})
