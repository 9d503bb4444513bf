/** Test cases for load balancing, reachability and source addresses. */
import assert from 'node:assert/strict'
import { isIPv6 } from 'node:net'
import type { Case } from '../ipvs/case.ts'
import { api, until } from '../../scripts/daemon-process.ts'
import { runInside } from '../harness/hosts.ts'
import { Peer } from '../ipvs/topology.ts'
import {
  requestUntilEven,
  summarize,
  clusterCase,
  replicaNames,
  clientAddresses,
  untilSpread,
  untilConnectionsCounted,
} from './cluster-case.ts'
import { sendRequests, type RequestResults } from './requests.ts'
import { REPLICAS } from './shared-cluster.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { CLIENT, HOSTS, PORT, UDP_TARGET_PORT, type TestCluster } from './test-cluster.ts'

const REQUESTS_PER_HOST = 12
/** Source ports from which the client contacts every host. They are below the ephemeral range. */
const SHARED_PORTS = Array.from({ length: 12 }, (_, index) => 25_000 + index)
/** Appears in a failure message when curl could not bind its source port. */
const CANNOT_BIND = 'curl 45'
const CLIENT_ADDRESSES = Array.from({ length: 6 }, (_, index) => `172.31.78.${101 + index}`)

/**
 * Sends a request from a given source port, retrying while the port's previous connection is still
 * closing.
 */
function requestFromPort(
  cluster: TestCluster,
  host: number,
  port: number,
): Promise<RequestResults> {
  return until(`port ${port} to be free`, async () => {
    const result = await sendRequests(cluster.client, cluster.published(host), 1, { port })
    return !result.failures.some((failure) => failure.includes(CANNOT_BIND)) && result
  })
}

export const BALANCING_CASES: readonly Case[] = [
  clusterCase(
    "every host's published port reaches all replicas from outside, a host and a container",
    async (cluster, note) => {
      for (let host = 0; host < HOSTS; host += 1) assert.equal(await cluster.driverOf(host), 'ipvs')
      note('driver: ipvs on every host')
      await untilSpread(cluster)
      const [task] = await cluster.tasksOf('web')
      assert.ok(task)
      const origins = {
        outside: cluster.client,
        'host 1': cluster.hosts.names[0] ?? '',
        container: namespaceOf(task),
      }
      for (let host = 0; host < HOSTS; host += 1) {
        for (const [origin, namespace] of Object.entries(origins)) {
          const result = await requestUntilEven(
            namespace,
            cluster.published(host),
            REQUESTS_PER_HOST,
          )
          note(`${origin} to host ${host + 1}: ${summarize(result)}`)
          if (origin !== 'outside') continue
          assert.deepEqual(
            clientAddresses(result),
            [cluster.hosts.addresses[3]],
            "replicas must see the client's address",
          )
        }
        await untilConnectionsCounted(cluster, host, { minimum: REQUESTS_PER_HOST })
      }
    },
  ),

  clusterCase('a client can reach every host from the same source port', async (cluster, note) => {
    // Disable TIME_WAIT, which would block the port for a minute whenever the client closes first.
    runInside(cluster.client, 'sh', '-c', 'echo 0 >/proc/sys/net/ipv4/tcp_max_tw_buckets')
    let slowestMs = 0
    for (const port of SHARED_PORTS) {
      for (let host = 0; host < HOSTS; host += 1) {
        const result = await requestFromPort(cluster, host, port)
        assert.equal(result.sent, 1)
        assert.equal(result.failed, 0, `from port ${port}: ${summarize(result)}`)
        slowestMs = Math.max(slowestMs, result.slowestMs)
      }
    }
    note(`${SHARED_PORTS.length} ports, slowest ${slowestMs} ms`)
  }),

  clusterCase(
    'a task can resolve and reach only the services on its own networks',
    async (cluster, note) => {
      const [[web], [db]] = await Promise.all([cluster.tasksOf('web'), cluster.tasksOf('db')])
      assert.ok(web !== undefined && db !== undefined)
      const [vip = ''] = resolve(web, 'web')
      const [dbVip = ''] = resolve(db, 'db')
      const [dbAddress = ''] = resolve(db, 'tasks.db')
      assert.equal(resolve(web, 'tasks.web').length, REPLICAS)
      assert.deepEqual(resolve(web, 'db'), [])
      for (const task of await cluster.tasksOf('web')) {
        const itself = await requestUntilEven(namespaceOf(task), scriptUrl(vip), REQUESTS_PER_HOST)
        note(`container to its own service's address: ${summarize(itself)}`)
      }
      const forbidden: [string, string][] = [
        ...[dbVip, dbAddress, vip.replace(/\d+$/, '200'), `${vip}:2377`].map(
          (address): [string, string] => [namespaceOf(web), address],
        ),
        [namespaceOf(db), vip],
      ]
      for (const address of [vip, dbVip, dbAddress]) {
        const via = cluster.hosts.addresses[0] ?? ''
        cluster.hosts.run(3, 'ip', 'route', 'replace', `${address}/32`, 'via', via)
        forbidden.push([cluster.client, address])
      }
      for (const [from, address] of forbidden) {
        const { sent, failed } = await sendRequests(from, scriptUrl(address), 1)
        assert.equal(sent, 1)
        assert.equal(failed, 1, `${address} must not respond to ${from}`)
      }
      note(`${forbidden.length} forbidden addresses: no response`)
    },
  ),

  clusterCase('an encrypted network uses WireGuard between all hosts', async (cluster, note) => {
    const [db] = await cluster.tasksOf('db')
    assert.ok(db)
    const [vip = ''] = resolve(db, 'db')
    for (const [host, { socket }] of cluster.swarm.daemons.entries()) {
      await until(`the tunnels of host ${host + 1}`, async () => {
        const links = JSON.stringify(await api(socket, 'GET', '/skein/links'))
        return links.match(/wireguard/gi)?.length === HOSTS - 1
      })
      const result = await sendRequests(cluster.hosts.names[host] ?? '', scriptUrl(vip), 2)
      note(`host ${host + 1} to the service: ${summarize(result)}`)
      assert.equal(result.failed, 0)
    }
  }),

  clusterCase(
    'affinity sends a client to one replica through every host',
    async (cluster, note) => {
      for (const address of CLIENT_ADDRESSES) {
        cluster.hosts.run(3, 'ip', 'addr', 'replace', `${address}/24`, 'dev', 'eth0')
      }
      const anyHost = `http://{${cluster.hosts.addresses.slice(0, HOSTS).join(',')}}:${PORT}/cgi-bin/who`
      await cluster.update('/services/web', () => ({ Labels: { 'skein.affinity': 'client-ip' } }))
      const clientResults = await until('every client to stick to one replica', async () => {
        const results = await Promise.all(
          CLIENT_ADDRESSES.map((from) => sendRequests(cluster.client, anyHost, 2, { from })),
        )
        return (
          results.every((each) => each.failed === 0 && replicaNames(each).length === 1) && results
        )
      })
      const replicas = new Set(clientResults.flatMap(replicaNames))
      note(
        `${clientResults.length} clients × ${HOSTS} hosts: one replica each, ${replicas.size} in use`,
      )
      assert.ok(replicas.size > 1, 'clients must be spread over several replicas')
      await cluster.update('/services/web', () => ({ Labels: {} }))
      await untilSpread(cluster)
    },
  ),

  clusterCase(
    'a published UDP port reaches all replicas through every host over IPv4 and IPv6',
    async (cluster, note) => {
      const tasks = await cluster.tasksOf('web')
      const servers = tasks.map((task) => new Peer(`/run/netns/${namespaceOf(task)}`))
      const client = new Peer(`/run/netns/${cluster.client}`)
      await Promise.all([client, ...servers].map((peer) => peer.ready()))
      await Promise.all(
        servers.map((peer, index) =>
          peer.request({ type: 'serve', name: `r${index}`, port: UDP_TARGET_PORT }),
        ),
      )
      let socket = 0
      const send = (host: string): Promise<string> => {
        socket += 1
        return client.request({ type: 'datagram', host, port: PORT, connection: `${socket}` })
      }
      const { addresses, addresses6 } = cluster.hosts
      for (const address of [...addresses.slice(0, HOSTS), ...addresses6.slice(0, HOSTS)]) {
        await until(
          `${address} to respond over UDP`,
          async () => (await send(address)) !== 'silence',
        )
        const replies: string[] = []
        // Send in rounds until every replica has replied. See `requestUntilEven` for the reason.
        await until(`${address} to reach all replicas`, async () => {
          for (let count = 0; count < REQUESTS_PER_HOST; count += 1)
            replies.push(await send(address))
          return new Set(replies).size >= REPLICAS
        })
        const spread = Map.groupBy(replies, (reply) => reply)
        note(
          `UDP, ${address}: ${[...spread].map(([reply, all]) => `${reply} × ${all.length}`).join(', ')}`,
        )
        assert.equal(spread.size, REPLICAS)
        const itself = (isIPv6(address) ? addresses6 : addresses)[CLIENT]
        assert.ok(
          replies.every((reply) => reply.endsWith(` ${itself}`)),
          "replicas must see the client's address",
        )
      }
      for (const peer of [client, ...servers]) peer.end()
    },
  ),
]

function scriptUrl(address: string): string {
  return `http://${address}/cgi-bin/who`
}
