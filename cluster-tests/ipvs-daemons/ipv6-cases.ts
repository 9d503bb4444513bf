/** The IPv6 cases for reachability and source addresses. */
import assert from 'node:assert/strict'
import type { Case } from '../ipvs/case.ts'
import { until } from '../../scripts/daemon-process.ts'
import {
  requestUntilEven,
  summarize,
  clusterCase,
  replicaNames,
  clientAddresses,
  untilConnectionsCounted,
} from './cluster-case.ts'
import { sendRequests } from './requests.ts'
import { REPLICAS } from './shared-cluster.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { CLIENT, HOSTS } from './test-cluster.ts'

const REQUESTS_PER_HOST = 12

export const IPV6_CASES: readonly Case[] = [
  clusterCase(
    'published ports respond over IPv6 on every host and preserve the client address',
    async (cluster, note) => {
      await until('all replicas to respond over IPv6', async () => {
        const results = await sendRequests(cluster.client, cluster.published6(0), 2 * REPLICAS)
        return results.failed === 0 && replicaNames(results).length === REPLICAS
      })
      for (let host = 0; host < HOSTS; host += 1) {
        const result = await requestUntilEven(
          cluster.client,
          cluster.published6(host),
          REQUESTS_PER_HOST,
        )
        note(`external client to host ${host + 1} over IPv6: ${summarize(result)}`)
        assert.deepEqual(
          clientAddresses(result),
          [cluster.hosts.addresses6[CLIENT]],
          "replicas must see the client's address",
        )
        await untilConnectionsCounted(cluster, host, { minimum: REQUESTS_PER_HOST, family: 'ipv6' })
      }
      const [task] = await cluster.tasksOf('web')
      assert.ok(task)
      for (const from of [cluster.hosts.names[0] ?? '', namespaceOf(task)]) {
        const result = await requestUntilEven(from, cluster.published6(1), REQUESTS_PER_HOST)
        note(`${from} to host 2 over IPv6: ${summarize(result)}`)
      }
    },
  ),

  clusterCase(
    'a container resolves a service and all its replicas over IPv6',
    async (cluster, note) => {
      const [[web], [db]] = await Promise.all([cluster.tasksOf('web'), cluster.tasksOf('db')])
      assert.ok(web !== undefined && db !== undefined)
      const [vip = '', ...otherAddresses] = resolve(web, 'web', 'AAAA')
      assert.match(vip, /^fd/)
      assert.deepEqual(otherAddresses, [])
      const addresses = resolve(web, 'tasks.web', 'AAAA')
      assert.equal(new Set(addresses).size, REPLICAS)
      const url = `http://[${vip}]/cgi-bin/who`
      const result = await requestUntilEven(namespaceOf(web), url, REQUESTS_PER_HOST)
      note(`container to its own service's IPv6 address: ${summarize(result)}`)
      const others = clientAddresses(result).filter((source) => addresses.includes(source))
      assert.equal(others.length, 1, "other replicas must see the container's own address")
      assert.deepEqual(resolve(db, 'db', 'AAAA'), [], 'a network without IPv6 has no AAAA records')
      const via = cluster.hosts.addresses6[0] ?? ''
      cluster.hosts.run(CLIENT, 'ip', '-6', 'route', 'replace', vip, 'via', via)
      for (const [from, address] of [
        [namespaceOf(db), url],
        [cluster.client, url],
        [namespaceOf(web), `http://[${vip}]:2377/`],
      ] as const) {
        assert.equal(
          (await sendRequests(from, address, 1)).failed,
          1,
          `${address} must not respond to ${from}`,
        )
      }
    },
  ),
]
