/** Helpers for the cases that share the guest's swarm. */
import assert from 'node:assert/strict'
import type { Case } from '../ipvs/case.ts'
import { until } from '../../scripts/daemon-process.ts'
import { ask } from './requests.ts'
import type { Answers } from './requests.ts'
import { REPLICAS, theWorld } from './the-world.ts'
import { HOSTS, progress } from './world.ts'
import type { World } from './world.ts'

const FAILURES_SHOWN = 5
const COUNTED_WITHIN_MS = 5_000

/** Defines a case that prints the state of each host's kernel and daemon if it fails. */
export function clusterCase(
  title: string,
  run: (world: World, note: (text: string) => void) => Promise<void>,
): Case {
  return {
    title,
    run: async ({ note }) => {
      const cluster = await theWorld()
      try {
        await run(cluster, (text) => {
          note(text)
          progress(text)
        })
      } catch (error) {
        for (let host = 0; host < HOSTS; host += 1) {
          progress(`host ${host + 1}:\n${cluster.diagnosis(host)}`)
        }
        throw error
      }
    },
  }
}

/** Returns the host names of the replicas that responded. */
export function names({ answers }: Answers): string[] {
  return [...new Set([...answers.keys()].map((answer) => answer.split(' ')[1] ?? ''))]
}

/** Returns the client addresses that the replicas saw. */
export function sources({ answers }: Answers): string[] {
  const seen = [...answers.keys()].map((answer) => answer.split(' ')[0] ?? '')
  return [...new Set(seen.map((address) => address.replace(/^\[(?:::ffff:)?(.*)\]$/, '$1')))]
}

/**
 * Sends rounds of requests until one round is spread evenly over all replicas. No request may fail.
 * A round can be uneven when emulation stalls a host, which then correctly gets no new connections.
 */
export async function requestUntilEven(
  namespace: string,
  url: string,
  total: number,
): Promise<Answers> {
  const result = await until(`${url} to spread evenly`, async () => {
    const seen = await ask(namespace, url, total)
    if (seen.failed > 0 || isEven(seen)) return seen
    throw new Error(summarize(seen))
  })
  assert.equal(result.failed, 0, summarize(result))
  return result
}

/**
 * Whether the responses are spread as evenly as round robin with equal weights would spread them.
 */
function isEven({ answers, asked }: Answers): boolean {
  const byReplica = [...Map.groupBy(answers, ([answer]) => answer.split(' ')[1]).values()]
  const times = byReplica.map((seen) => seen.reduce((sum, [, count]) => sum + count, 0))
  return times.length === REPLICAS && times.every((count) => count >= asked / REPLICAS - 1)
}

/**
 * Waits until IPVS has counted at least `least` connections on one of a host's firewall-mark
 * services. IPVS updates its counters every two seconds.
 */
export async function untilCounted(
  cluster: World,
  host: number,
  { least, family = 'ipv4' }: { readonly least: number; readonly family?: 'ipv4' | 'ipv6' },
): Promise<void> {
  const line = family === 'ipv6' ? /^FWM\s+-?\d+ IPv6\s+(\d+)/gm : /^FWM\s+-?\d+\s+(\d+)/gm
  await until(
    `IPVS of host ${host + 1} to count ${least} connections`,
    () => {
      const table = cluster.hosts.run(host, 'ipvsadm', '-Ln', '--stats', '--exact')
      const connections = [...table.matchAll(line)].map((match) => Number(match[1]))
      if (Math.max(...connections) >= least) return Promise.resolve(true)
      return Promise.reject(new Error(`counted ${connections.join(' ')}`))
    },
    COUNTED_WITHIN_MS,
  )
}

/** Summarises the results in one line. */
export function summarize({ answers, asked, failed, failures, slowestMs }: Answers): string {
  const spread = [...answers.values()].join('/')
  const reasons = failures.slice(0, FAILURES_SHOWN).map((failure) => ` (${failure})`)
  return `${asked} requests, ${failed} failed${reasons.join('')}, slowest ${slowestMs} ms, spread ${spread}`
}

/** Waits until every host's published port reaches this many replicas without a failure. */
export async function untilSpread(cluster: World, replicas = REPLICAS): Promise<void> {
  await until('every host to reach all replicas', async () => {
    const hosts = Array.from({ length: HOSTS }, (_, host) => host)
    const seen = await Promise.all(
      hosts.map((host) => ask(cluster.client, cluster.published(host), 2 * replicas)),
    )
    return seen.every((result) => result.failed === 0 && names(result).length === replicas)
  })
}
