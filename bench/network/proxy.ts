/**
 * Runs the daemon's userspace balancer in the node's namespace. Its argument is a `ProxyConfig` as
 * JSON. It sends `ready` to its parent, then replies to each message with its memory usage.
 */
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { systemRandom } from '../../src/base/random.ts'
import type { VirtualServer } from '../../src/network/interfaces.ts'
import { UserspaceBalancer } from '../../src/network/userspace/balancer.ts'

export interface ProxyConfig {
  readonly servers: readonly VirtualServer[]
  readonly connectionsMax: number
}

/** The reply to a message from the parent. */
export interface ProxyState {
  readonly rssBytes: number
  readonly heapBytes: number
  readonly connections: number
}

const config = JSON.parse(process.argv[2] ?? '') as ProxyConfig
const balancer = UserspaceBalancer.create(
  {
    clock: systemClock,
    random: systemRandom,
    log: silentLogger,
    dialer: { dial: () => Promise.reject(new Error('all backends are local')) },
  },
  { connectionsMax: config.connectionsMax },
)
const failures = await balancer.apply(config.servers)
if (failures.length > 0) throw new Error(JSON.stringify(failures))
process.on('message', () => {
  const { rss: rssBytes, heapUsed: heapBytes } = process.memoryUsage()
  process.send?.({ rssBytes, heapBytes, connections: balancer.connections } satisfies ProxyState)
})
process.on('disconnect', () => process.exit(0))
process.send?.('ready')
