/**
 * Cases for faults that clients should barely notice: slow or broken links, and the loss of a host.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Case } from '../ipvs/case.ts'
import { until } from '../../scripts/daemon-process.ts'
import { summarize, clusterCase, replicaNames, untilSpread } from './cluster-case.ts'
import { sendRequests, startLoad } from './requests.ts'
import { REPLICAS } from './shared-cluster.ts'
import { HOSTS, type TestCluster } from './test-cluster.ts'

const REQUESTS = 20
/** Allows for lost packets to be retransmitted after one, two and four seconds. */
const LONG_TIMEOUT = { timeoutSeconds: 60 }
/** The timeout of a client that would retry. */
const SHORT_TIMEOUT = { timeoutSeconds: 5 }
const LOADS_PER_HOST = 3
/**
 * Upper bound on how long requests may keep failing after a host dies. A link is declared dead
 * after 2 s, and a request in flight fails when its client times out.
 */
const FAILOVER_MS_MAX = 20_000
/** How long the load continues after a host dies. */
const LOAD_AFTER_HOST_LOSS_MS = 30_000
/**
 * How long the link stays cut. Meanwhile, swarm traffic between its ends is relayed by the third
 * host.
 */
const PARTITION_MS = 20_000

export const FAULT_CASES: readonly Case[] = [
  clusterCase(
    '50 ms of delay and 5 % packet loss between hosts slow requests down but fail none',
    async (cluster, note) => {
      const hosts = Array.from({ length: HOSTS }, (_, host) => host)
      await untilSpread(cluster)
      try {
        for (const host of hosts) {
          cluster.hosts.run(host, 'tc', ...qdisc('add'), 'netem', 'delay', '50ms', 'loss', '5%')
        }
        const results = await Promise.all(
          hosts.map((host) =>
            sendRequests(cluster.client, cluster.published(host), REQUESTS, LONG_TIMEOUT),
          ),
        )
        for (const [host, result] of results.entries()) {
          note(`host ${host + 1}, 50 ms and 5 %: ${summarize(result)}`)
          assert.equal(result.failed, 0)
          assert.equal(replicaNames(result).length, REPLICAS)
        }
        for (const host of hosts) {
          const sent = cluster.hosts.run(host, 'tc', '-s', 'qdisc', 'show', 'dev', 'eth0')
          const [, packets, dropped] = /(\d+) pkt \(dropped (\d+)/.exec(sent) ?? []
          note(`host ${host + 1} sent ${packets} packets, and lost ${dropped}`)
          assert.ok(Number(dropped) > 0)
        }
        await cluster.swarm.untilReady(cluster.swarm.node(0), HOSTS)
      } finally {
        for (const host of hosts) cluster.hosts.run(host, 'tc', ...qdisc('del'))
      }
    },
  ),

  clusterCase(
    'the third host relays traffic when the link between two hosts is cut',
    async (cluster, note) => {
      await untilSpread(cluster)
      const loads = [0, 1, 2].map((host) =>
        startLoad(cluster.client, cluster.published(host), SHORT_TIMEOUT),
      )
      try {
        cutLink(cluster, 0, 2)
        await sleep(PARTITION_MS)
        await until('hosts 1 and 3 to respond', async () => {
          const results = await Promise.all(
            [0, 2].map((host) => sendRequests(cluster.client, cluster.published(host), REQUESTS)),
          )
          for (const each of results) note(`link 1–3 is cut: ${summarize(each)}`)
          return results.every(({ failed }) => failed === 0)
        })
        await cluster.swarm.untilReady(cluster.swarm.node(0), HOSTS)
      } finally {
        restoreLink(cluster, 0)
        for (const [host, each] of loads.entries()) {
          const result = await each.stop()
          note(
            `host ${host + 1} during the partition: ${summarize(result)}, within ${result.failingMs} ms`,
          )
        }
      }
      await untilSpread(cluster)
    },
  ),

  clusterCase('losing a host fails few requests', async (cluster, note) => {
    await untilSpread(cluster)
    const loads = [0, 1].flatMap((host) =>
      Array.from({ length: LOADS_PER_HOST }, () =>
        startLoad(cluster.client, cluster.published(host), SHORT_TIMEOUT),
      ),
    )
    await sleep(3_000)
    cluster.hosts.setLink(2, 'down')
    await cluster.swarm.cutPower(cluster.swarm.node(2))
    await sleep(LOAD_AFTER_HOST_LOSS_MS)
    const results = await Promise.all(loads.map((each) => each.stop()))
    const total = results.reduce((sum, each) => sum + each.sent, 0)
    const failed = results.reduce((sum, each) => sum + each.failed, 0)
    const failingMs = Math.max(...results.map((each) => each.failingMs))
    note(`host 3 died under load: ${total} requests, ${failed} failed, within ${failingMs} ms`)
    assert.ok(failingMs < FAILOVER_MS_MAX, 'the other hosts must take over quickly')
    const after = await Promise.all(
      [0, 1].map((host) => sendRequests(cluster.client, cluster.published(host), REQUESTS)),
    )
    for (const [host, result] of after.entries()) {
      note(`host ${host + 1} afterwards: ${summarize(result)}`)
      assert.equal(result.failed, 0)
    }
  }),
]

function qdisc(action: 'add' | 'del'): string[] {
  return ['qdisc', action, 'dev', 'eth0', 'root']
}

/** Drops all traffic between two hosts in both directions. */
function cutLink(cluster: TestCluster, host: number, other: number): void {
  const address = cluster.hosts.addresses[other]
  cluster.hosts.run(
    host,
    ...[
      'nft',
      `add table ip wire; add chain ip wire in { type filter hook prerouting priority -400; }`,
    ],
  )
  cluster.hosts.run(host, 'nft', `add rule ip wire in ip saddr ${address} drop`)
  cluster.hosts.run(
    host,
    'nft',
    'add chain ip wire out { type filter hook postrouting priority 400; }',
  )
  cluster.hosts.run(host, 'nft', `add rule ip wire out ip daddr ${address} drop`)
}

function restoreLink(cluster: TestCluster, host: number): void {
  cluster.hosts.run(host, 'nft', 'delete table ip wire')
}
