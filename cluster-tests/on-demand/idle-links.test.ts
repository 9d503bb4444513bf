/**
 * Measures the cost of an idle swarm: the bytes that each host sends and receives (including
 * headers, as counted by the kernel) and how often daemons wake up. On metered links the traffic
 * must be minimal while the nodes stay ready.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { countWakeups } from '../harness/wakeups.ts'

/** Two heartbeat intervals on a metered link with three nodes. */
const WINDOW_MS = 20_000
/**
 * Traffic limit on ordinary links, for both directions combined. It is half of what a follower uses
 * in release 0.1.0.
 */
const FAST_BYTES_PER_S = 2_500
/**
 * Wake-up limit for a daemon's main thread. It allows a few wake-ups for all links together, plus
 * the thread's other work.
 */
const WAKEUPS_PER_S = 15
/**
 * Traffic limit on metered links. About 100 bytes per second is typical, but a window may contain
 * one extra heartbeat.
 */
const METERED_BYTES_PER_S = 200

testRequiring('namespaces').serial(
  'an idle swarm sends little traffic, and almost none on metered links',
  async (t) => {
    using hosts = new TestHosts('skt-i', '172.31.88', 3)
    await using swarm = await HostSwarm.formed(hosts, 3)
    const first = swarm.node(0)
    /** Returns each host's bytes and wake-ups so far. */
    const readCounters = (): readonly (readonly number[])[] =>
      swarm.daemons.map(({ pid }, index) => {
        return [hosts.bytes(index, 'tx') + hosts.bytes(index, 'rx'), countWakeups(pid)]
      })
    /**
     * Waits for a window in which no host exceeds the limits, which shows that the swarm has
     * settled after the last change.
     */
    const untilQuiet = (bytesPerS: number): Promise<boolean> =>
      until(
        `every host to stay below ${bytesPerS} bytes and ${WAKEUPS_PER_S} wake-ups per second`,
        async () => {
          const before = readCounters()
          await sleep(WINDOW_MS)
          return readCounters().every(([bytes = 0, wakeups = 0], index) => {
            const [bytesBefore = 0, wakeupsBefore = 0] = before[index] ?? []
            const isQuiet = bytes - bytesBefore < (bytesPerS * WINDOW_MS) / 1_000
            return isQuiet && wakeups - wakeupsBefore < (WAKEUPS_PER_S * WINDOW_MS) / 1_000
          })
        },
        90_000,
      )

    t.true(await untilQuiet(FAST_BYTES_PER_S))
    for (const { options } of swarm.daemons) {
      await skeinOk(first, 'node', 'update', '--label-add', 'skein.link=metered', options.name)
    }
    t.true(await untilQuiet(METERED_BYTES_PER_S))
    const states = (await swarm.nodes(first)).map(({ Status }) => Status.State)
    t.deepEqual(states, ['ready', 'ready', 'ready'])
    await skeinOk(first, 'network', 'create', 'at-once')
  },
)
