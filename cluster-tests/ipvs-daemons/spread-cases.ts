/** Who reaches what, and as whom it is seen. */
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
  names,
  sources,
  untilSpread,
  untilCounted,
} from './cluster-case.ts'
import { ask } from './requests.ts'
import type { Answers } from './requests.ts'
import { REPLICAS } from './the-world.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { CLIENT, HOSTS, PORT, UDP_TARGET_PORT } from './world.ts'
import type { World } from './world.ts'

const PER_HOST = 12
/** Ports of a client that asks every host from each: below those that the kernel gives away. */
const SHARED_PORTS = Array.from({ length: 12 }, (_, index) => 25_000 + index)
/** As a failure names curl's exit code for a port that it cannot have. */
const CANNOT_BIND = 'curl 45'
const CLIENT_ADDRESSES = Array.from({ length: 6 }, (_, index) => `172.31.78.${101 + index}`)

/** Asks from a port as soon as the client has it: its last connection may still be closing. */
function askFrom(own: World, host: number, port: number): Promise<Answers> {
  return until(`port ${port} to be free`, async () => {
    const result = await ask(own.client, own.published(host), 1, { port })
    return !result.failures.some((failure) => failure.includes(CANNOT_BIND)) && result
  })
}

export const SPREAD_CASES: readonly Case[] = [
  clusterCase(
    'published ports of every host reach all replicas from every side',
    async (own, note) => {
      for (let host = 0; host < HOSTS; host += 1) assert.equal(await own.driverOf(host), 'ipvs')
      note('driver: ipvs on every host')
      await untilSpread(own)
      const [task] = await own.tasksOf('web')
      assert.ok(task)
      const sides = {
        outside: own.client,
        'host 1': own.hosts.names[0] ?? '',
        container: namespaceOf(task),
      }
      for (let host = 0; host < HOSTS; host += 1) {
        for (const [side, namespace] of Object.entries(sides)) {
          const result = await requestUntilEven(namespace, own.published(host), PER_HOST)
          note(`${side} to host ${host + 1}: ${summarize(result)}`)
          if (side !== 'outside') continue
          assert.deepEqual(sources(result), [own.hosts.addresses[3]], 'the client itself is seen')
        }
        await untilCounted(own, host, { least: PER_HOST })
      }
    },
  ),

  clusterCase('a client may ask every host from one port', async (own, note) => {
    // Where the client closes first, its port would else be taken for a minute.
    runInside(own.client, 'sh', '-c', 'echo 0 >/proc/sys/net/ipv4/tcp_max_tw_buckets')
    let slowestMs = 0
    for (const port of SHARED_PORTS) {
      for (let host = 0; host < HOSTS; host += 1) {
        const result = await askFrom(own, host, port)
        assert.equal(result.asked, 1)
        assert.equal(result.failed, 0, `from port ${port}: ${summarize(result)}`)
        slowestMs = Math.max(slowestMs, result.slowestMs)
      }
    }
    note(`${SHARED_PORTS.length} ports, slowest ${slowestMs} ms`)
  }),

  clusterCase(
    'names and virtual addresses are those of the networks of a task',
    async (own, note) => {
      const [[web], [db]] = await Promise.all([own.tasksOf('web'), own.tasksOf('db')])
      assert.ok(web !== undefined && db !== undefined)
      const [vip = ''] = resolve(web, 'web')
      const [dbVip = ''] = resolve(db, 'db')
      const [dbAddress = ''] = resolve(db, 'tasks.db')
      assert.equal(resolve(web, 'tasks.web').length, REPLICAS)
      assert.deepEqual(resolve(web, 'db'), [])
      for (const task of await own.tasksOf('web')) {
        const itself = await requestUntilEven(namespaceOf(task), scriptAt(vip), PER_HOST)
        note(`container to its own service's address: ${summarize(itself)}`)
      }
      const refused: [string, string][] = [
        ...[dbVip, dbAddress, vip.replace(/\d+$/, '200'), `${vip}:2377`].map(
          (address): [string, string] => [namespaceOf(web), address],
        ),
        [namespaceOf(db), vip],
      ]
      for (const address of [vip, dbVip, dbAddress]) {
        const via = own.hosts.addresses[0] ?? ''
        own.hosts.run(3, 'ip', 'route', 'replace', `${address}/32`, 'via', via)
        refused.push([own.client, address])
      }
      for (const [from, address] of refused) {
        const { asked, failed } = await ask(from, scriptAt(address), 1)
        assert.equal(asked, 1)
        assert.equal(failed, 1, `${address} answers ${from}`)
      }
      note(`${refused.length} forbidden addresses: silent`)
    },
  ),

  clusterCase('an encrypted network takes WireGuard between all hosts', async (own, note) => {
    const [db] = await own.tasksOf('db')
    assert.ok(db)
    const [vip = ''] = resolve(db, 'db')
    for (const [host, { socket }] of own.swarm.daemons.entries()) {
      await until(`the tunnels of host ${host + 1}`, async () => {
        const links = JSON.stringify(await api(socket, 'GET', '/skein/links'))
        return links.match(/wireguard/gi)?.length === HOSTS - 1
      })
      const result = await ask(own.hosts.names[host] ?? '', scriptAt(vip), 2)
      note(`host ${host + 1} to the service: ${summarize(result)}`)
      assert.equal(result.failed, 0)
    }
  }),

  clusterCase('affinity sends a client to one replica through every host', async (own, note) => {
    for (const address of CLIENT_ADDRESSES) {
      own.hosts.run(3, 'ip', 'addr', 'replace', `${address}/24`, 'dev', 'eth0')
    }
    const anyHost = `http://{${own.hosts.addresses.slice(0, HOSTS).join(',')}}:${PORT}/cgi-bin/who`
    await own.update('/services/web', () => ({ Labels: { 'skein.affinity': 'client-ip' } }))
    const chosen = await until('every client to have one replica', async () => {
      const seen = await Promise.all(
        CLIENT_ADDRESSES.map((from) => ask(own.client, anyHost, 2, { from })),
      )
      return seen.every((each) => each.failed === 0 && names(each).length === 1) && seen
    })
    const replicas = new Set(chosen.flatMap(names))
    note(`${chosen.length} clients × ${HOSTS} hosts: one replica each, ${replicas.size} in use`)
    assert.ok(replicas.size > 1, 'not one for all')
    await own.update('/services/web', () => ({ Labels: {} }))
    await untilSpread(own)
  }),

  clusterCase(
    'a published UDP port reaches all replicas through every host, in both families',
    async (own, note) => {
      const tasks = await own.tasksOf('web')
      const servers = tasks.map((task) => new Peer(`/run/netns/${namespaceOf(task)}`))
      const client = new Peer(`/run/netns/${own.client}`)
      await Promise.all([client, ...servers].map((peer) => peer.ready()))
      await Promise.all(
        servers.map((peer, index) =>
          peer.ask({ type: 'serve', name: `r${index}`, port: UDP_TARGET_PORT }),
        ),
      )
      let socket = 0
      const send = (host: string): Promise<string> => {
        socket += 1
        return client.ask({ type: 'datagram', host, port: PORT, connection: `${socket}` })
      }
      const { addresses, addresses6 } = own.hosts
      for (const address of [...addresses.slice(0, HOSTS), ...addresses6.slice(0, HOSTS)]) {
        await until(`${address} to answer by UDP`, async () => (await send(address)) !== 'silence')
        const answers: string[] = []
        // In rounds, for the reason that `requestUntilEven` gives.
        await until(`${address} to reach all replicas`, async () => {
          for (let count = 0; count < PER_HOST; count += 1) answers.push(await send(address))
          return new Set(answers).size >= REPLICAS
        })
        const spread = Map.groupBy(answers, (answer) => answer)
        note(
          `UDP, ${address}: ${[...spread].map(([who, all]) => `${who} × ${all.length}`).join(', ')}`,
        )
        assert.equal(spread.size, REPLICAS)
        const itself = (isIPv6(address) ? addresses6 : addresses)[CLIENT]
        assert.ok(
          answers.every((answer) => answer.endsWith(` ${itself}`)),
          'the client is seen',
        )
      }
      for (const peer of [client, ...servers]) peer.end()
    },
  ),
]

function scriptAt(address: string): string {
  return `http://${address}/cgi-bin/who`
}
