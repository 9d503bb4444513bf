/** Checks half-closed connections through IPVS. This needs nftables, so it runs only in QEMU. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { setTimeout } from 'node:timers/promises'
import { at } from '../../src/base/assert.ts'
import { until } from '../../src/base/testing/until.ts'
import { HostSettings } from '../../src/network/host-settings.ts'
import { raiseHalfClosedTimeout } from '../../src/network/half-close.ts'
import { nativeSettings } from '../../src/network/setting-access.ts'
import { listenInNetns, netnsHost } from '../../src/network/testing/netns-sockets.ts'
import { shInNamespace, type Case, type CaseContext } from './case.ts'
import { NODE_ADDRESS, backend, bothFamilies, v6 } from './topology.ts'
import {
  PUBLISHED_PORT,
  VIP,
  publishedServer,
  virtualServer,
  withBalancer,
} from './traffic-cases.ts'

const PORT = 8_082

export const HALF_CLOSE_CASE: Case = {
  title: 'half-closed connections get a long timeout, and closed ones a short one',
  run: (context) => checkHalfClose(context, 0),
}

/** Waits for longer than the kernel's default timeouts, which are 60 s and 120 s. */
export const SLOW_RESPONSE_CASE: Case = {
  title: 'half-closed connections survive 130 s of silence (long)',
  run: (context) => checkHalfClose(context, 130_000),
}

async function checkHalfClose(context: CaseContext, silenceMs: number): Promise<void> {
  await withBalancer(context, async (node, balancer) => {
    await raiseHalfClosedTimeout(new HostSettings(nativeSettings(context.native, node.node)))
    const backends = [backend('a', 1, PORT)]
    await balancer.apply([...bothFamilies(virtualServer(backends)), publishedServer(backends)])
    const server = createServer({ allowHalfOpen: true })
    await listenInNetns(server, at(node.replicas, 0).netns, PORT, '::')
    const routes = [
      [node.client.netns, VIP, PORT],
      [node.client.netns, v6(VIP), PORT],
      [node.client.netns, NODE_ADDRESS, PUBLISHED_PORT],
      [node.node, VIP, PORT],
    ] as const
    /** The ends of each connection: first the one that closes first. */
    const pairs: (readonly [Socket, Socket])[] = []
    for (const [netns, host, port] of [...routes, ...routes]) {
      const accepting = once(server, 'connection') as Promise<[Socket]>
      const client = await netnsHost(netns, host.includes(':') ? '::' : '0.0.0.0').connect(
        port,
        host,
      )
      const [accepted] = await accepting
      pairs.push(pairs.length < routes.length ? [client, accepted] : [accepted, client])
    }
    server.close()
    for (const [first, second] of pairs) {
      first.end()
      await once(second.resume(), 'end')
    }
    const minutesLeft = (): number[] => readMinutesLeft(node.node)
    assert.deepEqual(
      minutesLeft().map((minutes) => minutes >= 55),
      pairs.map(() => true),
    )
    await setTimeout(silenceMs)
    for (const [first, second] of pairs) {
      second.end('response')
      assert.equal(await text(first), 'response')
    }
    await until('the entries expire soon', () => minutesLeft().every((minutes) => minutes <= 2))
  })
}

/** Returns the time until each of the case's connections expires in IPVS. */
function readMinutesLeft(netns: string): number[] {
  const lines = shInNamespace(netns, 'ipvsadm -Lnc').split('\n')
  return lines
    .filter((line) => line.trimEnd().endsWith(`:${PORT}`))
    .map((line) => Number(/^TCP +(\d+):/.exec(line)?.[1]))
}
