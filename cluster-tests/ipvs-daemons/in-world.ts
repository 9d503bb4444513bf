/** Cases in the one swarm of the guest, and what they have in common. */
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

/** A case that prints the state of each host's kernel and daemon when it fails. */
export function inWorld(
  title: string,
  run: (world: World, note: (text: string) => void) => Promise<void>,
): Case {
  return {
    title,
    run: async ({ note }) => {
      const own = await theWorld()
      try {
        await run(own, (text) => {
          note(text)
          progress(text)
        })
      } catch (error) {
        for (let host = 0; host < HOSTS; host += 1) {
          progress(`host ${host + 1}:\n${own.diagnosis(host)}`)
        }
        throw error
      }
    },
  }
}

/** Host names of the replicas that answered. */
export function names({ answers }: Answers): string[] {
  return [...new Set([...answers.keys()].map((answer) => answer.split(' ')[1] ?? ''))]
}

/** Addresses that the replicas saw. */
export function sources({ answers }: Answers): string[] {
  const seen = [...answers.keys()].map((answer) => answer.split(' ')[0] ?? '')
  return [...new Set(seen.map((address) => address.replace(/^\[(?:::ffff:)?(.*)\]$/, '$1')))]
}

/**
 * Asks in rounds until one is spread evenly over all replicas; no request of any round may fail. A
 * host that the emulated machine has kept silent for a moment rightly gets nothing new meanwhile.
 */
export async function askEvenly(namespace: string, url: string, total: number): Promise<Answers> {
  const result = await until(`${url} to spread evenly`, async () => {
    const seen = await ask(namespace, url, total)
    if (seen.failed > 0 || isEven(seen)) return seen
    throw new Error(counts(seen))
  })
  assert.equal(result.failed, 0, counts(result))
  return result
}

/** As round robin over replicas of one weight spreads. */
function isEven({ answers, asked }: Answers): boolean {
  const byReplica = [...Map.groupBy(answers, ([answer]) => answer.split(' ')[1]).values()]
  const times = byReplica.map((seen) => seen.reduce((sum, [, count]) => sum + count, 0))
  return times.length === REPLICAS && times.every((count) => count >= asked / REPLICAS - 1)
}

/**
 * Resolves when IPVS has counted so many connections at one of a host's services by mark. Its counts
 * come every two seconds.
 */
export async function untilCounted(
  own: World,
  host: number,
  { least, family = 'ipv4' }: { readonly least: number; readonly family?: 'ipv4' | 'ipv6' },
): Promise<void> {
  const line = family === 'ipv6' ? /^FWM\s+-?\d+ IPv6\s+(\d+)/gm : /^FWM\s+-?\d+\s+(\d+)/gm
  await until(
    `IPVS of host ${host + 1} to count ${least} connections`,
    () => {
      const table = own.hosts.run(host, 'ipvsadm', '-Ln', '--stats', '--exact')
      const connections = [...table.matchAll(line)].map((match) => Number(match[1]))
      if (Math.max(...connections) >= least) return Promise.resolve(true)
      return Promise.reject(new Error(`it counts ${connections.join(' ')}`))
    },
    COUNTED_WITHIN_MS,
  )
}

/** An answer in numbers. */
export function counts({ answers, asked, failed, failures, slowestMs }: Answers): string {
  const spread = [...answers.values()].join('/')
  const why = failures.slice(0, FAILURES_SHOWN).map((failure) => ` (${failure})`)
  return `${asked} requests, ${failed} failed${why.join('')}, slowest ${slowestMs} ms, spread ${spread}`
}

/** Resolves when every host's published port reaches so many replicas, and nothing fails. */
export async function untilSpread(own: World, replicas = REPLICAS): Promise<void> {
  await until('every host to reach all replicas', async () => {
    const hosts = Array.from({ length: HOSTS }, (_, host) => host)
    const seen = await Promise.all(
      hosts.map((host) => ask(own.client, own.published(host), 2 * replicas)),
    )
    return seen.every((each) => each.failed === 0 && names(each).length === replicas)
  })
}
