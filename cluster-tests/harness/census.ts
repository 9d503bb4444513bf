/**
 * Runs many clients against a service of speakers, which are test servers that reply with their
 * host name and the client's address (see speaker.ts). Records which replica answered, which client
 * address the replica saw, and how many requests were lost.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { TestHost } from '../../src/network/testing/conformance-peers.ts'
import { UdpClient, querySpeaker } from './speaker.ts'

/** Number of clients that `openFlows` opens per host. */
const FLOWS_PER_HOST = 12

/** Response counts by host name, and the client addresses that the replicas saw. */
interface ResponseTally {
  readonly names: ReadonlyMap<string, number>
  readonly clientAddresses: readonly string[]
  readonly failed: number
}

/** Queries the speaker `times` times, using a new connection each time. */
export async function tallyResponses(
  from: TestHost,
  host: string,
  port: number,
  times: number,
): Promise<ResponseTally> {
  const names = new Map<string, number>()
  const clientAddresses = new Set<string>()
  let failed = 0
  for (let i = 0; i < times; i += 1) {
    const [name, address = ''] = (await querySpeaker(from, { host, port }))?.split(' ') ?? []
    if (name === undefined) failed += 1
    else {
      names.set(name, (names.get(name) ?? 0) + 1)
      clientAddresses.add(address)
    }
  }
  return { names, clientAddresses: [...clientAddresses], failed }
}

/** Opens UDP clients, assigning them to the hosts round-robin. */
export function openFlows(
  hosts: readonly string[],
  from: TestHost,
  port: number,
): Promise<UdpClient[]> {
  const targets = Array.from({ length: FLOWS_PER_HOST }, () => hosts).flat()
  return Promise.all(targets.map((host) => UdpClient.open(from, { host, port })))
}

/** Results of the UDP clients that `pollFlows` runs. */
interface FlowReport {
  readonly sent: number
  readonly lost: number
  readonly mostLostByOneFlow: number
  readonly gapMs: number
}

/** Sends requests on all flows continuously until `report` is called. */
export function pollFlows(
  flows: readonly UdpClient[],
  waitMs: number,
): { report(): Promise<FlowReport> } {
  const stopped = new AbortController()
  let [sent, gapMs] = [0, 0]
  const loops = flows.map(async (flow) => {
    let lastResponseMs = performance.now()
    let lostByFlow = 0
    while (!stopped.signal.aborted) {
      const response = await flow.query(waitMs)
      sent += 1
      if (response === undefined) lostByFlow += 1
      else {
        gapMs = Math.max(gapMs, Math.round(performance.now() - lastResponseMs))
        lastResponseMs = performance.now()
      }
      await sleep(20)
    }
    return lostByFlow
  })
  return {
    async report() {
      stopped.abort()
      const losses = await Promise.all(loops)
      const lost = losses.reduce((sum, count) => sum + count, 0)
      return { sent, lost, mostLostByOneFlow: Math.max(...losses), gapMs }
    },
  }
}
