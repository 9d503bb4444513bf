/** Helpers for the cases that share the guest's swarm. */
import assert from 'node:assert/strict'
import type { Case } from '../ipvs/case.ts'
import { rejectAfter } from '../ipvs/run.ts'
import { until } from '../../scripts/daemon-process.ts'
import { sendRequests, type RequestResults } from './requests.ts'
import { REPLICAS, sharedCluster } from './shared-cluster.ts'
import { HOSTS, progress, type TestCluster } from './test-cluster.ts'

/**
 * Limits the setup and each case, because a request to a daemon has no timeout. It is longer than
 * any wait, whose error says more, and much shorter than the guest's limit, which loses all results.
 */
export const STEP_TIMEOUT_MS = 480_000
const FAILURES_SHOWN = 5
const COUNTER_TIMEOUT_MS = 5_000

/** Defines a case that prints the state of each host's kernel and daemon if it fails or hangs. */
export function clusterCase(
  title: string,
  run: (cluster: TestCluster, note: (text: string) => void) => Promise<void>,
): Case {
  return {
    title,
    run: async ({ note }) => {
      const cluster = await sharedCluster()
      try {
        const running = run(cluster, (text) => {
          note(text)
          progress(text)
        })
        await Promise.race([running, rejectAfter(STEP_TIMEOUT_MS)])
      } catch (error) {
        for (let host = 0; host < HOSTS; host += 1) {
          progress(`host ${host + 1}:\n${cluster.dumpState(host)}`)
        }
        throw error
      }
    },
  }
}

/** Returns the host names of the replicas that responded. */
export function replicaNames({ responses }: RequestResults): string[] {
  return [...new Set([...responses.keys()].map((response) => response.split(' ')[1] ?? ''))]
}

/** Returns the client addresses that the replicas saw. */
export function clientAddresses({ responses }: RequestResults): string[] {
  const results = [...responses.keys()].map((response) => response.split(' ')[0] ?? '')
  return [...new Set(results.map((address) => address.replace(/^\[(?:::ffff:)?(.*)\]$/, '$1')))]
}

/**
 * Sends rounds of requests until one round is spread evenly over all replicas. No request may fail.
 * A round can be uneven if the emulator stalls a host, because the balancer then correctly sends
 * that host no new connections.
 */
export async function requestUntilEven(
  namespace: string,
  url: string,
  total: number,
): Promise<RequestResults> {
  const result = await until(`${url} to spread evenly`, async () => {
    const results = await sendRequests(namespace, url, total)
    if (results.failed > 0 || isEven(results)) return results
    throw new Error(summarize(results))
  })
  assert.equal(result.failed, 0, summarize(result))
  return result
}

/**
 * Whether the responses are spread as evenly as round robin with equal weights would spread them.
 */
function isEven({ responses, sent }: RequestResults): boolean {
  const byReplica = [...Map.groupBy(responses, ([response]) => response.split(' ')[1]).values()]
  const counts = byReplica.map((results) => results.reduce((sum, [, count]) => sum + count, 0))
  return counts.length === REPLICAS && counts.every((count) => count >= sent / REPLICAS - 1)
}

/**
 * Waits until IPVS has counted at least `minimum` connections on one of a host's firewall-mark
 * services. IPVS updates its counters every two seconds.
 */
export async function untilConnectionsCounted(
  cluster: TestCluster,
  host: number,
  { minimum, family = 'ipv4' }: { readonly minimum: number; readonly family?: 'ipv4' | 'ipv6' },
): Promise<void> {
  const line = family === 'ipv6' ? /^FWM\s+-?\d+ IPv6\s+(\d+)/gm : /^FWM\s+-?\d+\s+(\d+)/gm
  await until(
    `IPVS of host ${host + 1} to count ${minimum} connections`,
    () => {
      const table = cluster.hosts.run(host, 'ipvsadm', '-Ln', '--stats', '--exact')
      const connections = [...table.matchAll(line)].map((match) => Number(match[1]))
      if (Math.max(...connections) >= minimum) return Promise.resolve(true)
      return Promise.reject(new Error(`counted ${connections.join(' ')}`))
    },
    COUNTER_TIMEOUT_MS,
  )
}

/** Summarises the results in one line. */
export function summarize({
  responses,
  sent,
  failed,
  failures,
  slowestMs,
}: RequestResults): string {
  const spread = [...responses.values()].join('/')
  const reasons = failures.slice(0, FAILURES_SHOWN).map((failure) => ` (${failure})`)
  return `${sent} requests, ${failed} failed${reasons.join('')}, slowest ${slowestMs} ms, spread ${spread}`
}

/** Waits until every host's published port reaches this many replicas without a failure. */
export async function untilSpread(cluster: TestCluster, replicas = REPLICAS): Promise<void> {
  await until('every host to reach all replicas', async () => {
    const hosts = Array.from({ length: HOSTS }, (_, host) => host)
    const results = await Promise.all(
      hosts.map((host) => sendRequests(cluster.client, cluster.published(host), 2 * replicas)),
    )
    return results.every(
      (result) => result.failed === 0 && replicaNames(result).length === replicas,
    )
  })
}
