import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import test from 'ava'
import type { ListenCondition, ServedPort } from '../../runtime/health/readiness.ts'
import { findMissingPorts } from './listening.ts'

const ADDRESS = '127.142.0.9'
const DNS: ServedPort = { protocol: 'udp', port: 53 }

/** Asks about a task whose sockets the host's kernel does not list. */
function findMissing(condition: ListenCondition): Promise<ServedPort[]> {
  const query = { pid: process.pid, sandboxAddress: ADDRESS, condition, viaLoopback: false }
  return findMissingPorts(query, () => Promise.resolve([]))
}

test('a sandbox’s TCP ports are tested by connecting, and its UDP ports not at all', async (t) => {
  const server = createServer((socket) => socket.destroy()).listen(0, ADDRESS)
  await once(server, 'listening')
  const web: ServedPort = { protocol: 'tcp', port: (server.address() as AddressInfo).port }
  t.deepEqual(await findMissing({ ports: [web, DNS], enough: 'all' }), [])
  await once(server.close(), 'close')
  t.deepEqual(await findMissing({ ports: [web, DNS], enough: 'all' }), [web])
  t.deepEqual(await findMissing({ ports: [web, DNS], enough: 'any' }), [web, DNS])
  t.deepEqual(await findMissing({ ports: [DNS], enough: 'any' }), [])
})
