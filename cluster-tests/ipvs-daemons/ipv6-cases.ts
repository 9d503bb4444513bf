/** The same in IPv6: who reaches what, and as whom it is seen. */
import assert from 'node:assert/strict'
import type { Case } from '../ipvs/case.ts'
import { until } from '../../scripts/daemon-process.ts'
import {
  requestUntilEven,
  summarize,
  clusterCase,
  names,
  sources,
  untilCounted,
} from './cluster-case.ts'
import { ask } from './requests.ts'
import { REPLICAS } from './the-world.ts'
import { namespaceOf, resolve } from '../harness/task-dns.ts'
import { CLIENT, HOSTS } from './world.ts'

const PER_HOST = 12

export const IPV6_CASES: readonly Case[] = [
  clusterCase(
    'published ports answer in IPv6 on every host, and replicas see the client',
    async (own, note) => {
      await until('all replicas to answer in IPv6', async () => {
        const seen = await ask(own.client, own.published6(0), 2 * REPLICAS)
        return seen.failed === 0 && names(seen).length === REPLICAS
      })
      for (let host = 0; host < HOSTS; host += 1) {
        const result = await requestUntilEven(own.client, own.published6(host), PER_HOST)
        note(`outside to host ${host + 1} in IPv6: ${summarize(result)}`)
        assert.deepEqual(
          sources(result),
          [own.hosts.addresses6[CLIENT]],
          'the client itself is seen',
        )
        await untilCounted(own, host, { least: PER_HOST, family: 'ipv6' })
      }
      const [task] = await own.tasksOf('web')
      assert.ok(task)
      for (const from of [own.hosts.names[0] ?? '', namespaceOf(task)]) {
        const result = await requestUntilEven(from, own.published6(1), PER_HOST)
        note(`${from} to host 2 in IPv6: ${summarize(result)}`)
      }
    },
  ),

  clusterCase(
    'a container finds a service in IPv6 by name, and all of its replicas',
    async (own, note) => {
      const [[web], [db]] = await Promise.all([own.tasksOf('web'), own.tasksOf('db')])
      assert.ok(web !== undefined && db !== undefined)
      const [vip = '', ...more] = resolve(web, 'web', 'AAAA')
      assert.match(vip, /^fd/)
      assert.deepEqual(more, [])
      const addresses = resolve(web, 'tasks.web', 'AAAA')
      assert.equal(new Set(addresses).size, REPLICAS)
      const url = `http://[${vip}]/cgi-bin/who`
      const result = await requestUntilEven(namespaceOf(web), url, PER_HOST)
      note(`container to its own service's IPv6 address: ${summarize(result)}`)
      const others = sources(result).filter((source) => addresses.includes(source))
      assert.equal(others.length, 1, 'others see the container’s own address')
      assert.deepEqual(resolve(db, 'db', 'AAAA'), [], 'its network has no IPv6')
      const via = own.hosts.addresses6[0] ?? ''
      own.hosts.run(CLIENT, 'ip', '-6', 'route', 'replace', vip, 'via', via)
      for (const [from, address] of [
        [namespaceOf(db), url],
        [own.client, url],
        [namespaceOf(web), `http://[${vip}]:2377/`],
      ] as const) {
        assert.equal((await ask(from, address, 1)).failed, 1, `${address} answers ${from}`)
      }
    },
  ),
]
