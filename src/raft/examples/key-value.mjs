/**
 * A replicated key-value store with an HTTP API. Start three members in separate terminals:
 *
 *   node key-value.mjs a 127.0.0.1:7001 8001 a=127.0.0.1:7001 b=127.0.0.1:7002 c=127.0.0.1:7003
 *   …                                                   (b with 7002 8002, c with 7003 8003)
 *   curl -X PUT -d red localhost:8001/colour; curl localhost:8003/colour
 *
 * To add a fourth, start it without the member list and send its address to the leader:
 *   curl -X POST -d 127.0.0.1:7004 localhost:8001/members/d
 */
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import { JsonMachine, Raft } from 'raft-ts'

const [id, listen, port, ...peers] = process.argv.slice(2)
const machine = new JsonMachine({}, (state, { key, value }) => {
  state[key] = value
})
const raft = await Raft.start({
  id,
  listen,
  directory: `data/${id}`,
  stateMachine: machine,
  ...(peers.length > 0
    ? { bootstrap: Object.fromEntries(peers.map((peer) => peer.split('='))) }
    : { join: true }),
})

async function handle(request) {
  const [, key, member] = request.url.split('/')
  if (request.method === 'PUT') {
    await raft.submit(machine.encode({ key, value: await text(request) }))
    return 'stored'
  }
  if (request.method === 'POST' && key === 'members') {
    await raft.addVoter(member, await text(request), { staging: true })
    return 'added'
  }
  return raft.read(() => machine.state[key] ?? '')
}

createServer((request, response) => {
  handle(request).then(
    (body) => response.end(`${body}\n`),
    (error) => response.writeHead(503).end(`${error.code}: ${error.message}\n`),
  )
}).listen(Number(port), listen.split(':')[0])
