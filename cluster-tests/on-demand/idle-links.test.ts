/**
 * How much an idle swarm says: bytes that a host sends and receives, headers included, as its kernel
 * counts them, and how often daemons wake up. On metered links next to nothing, and the nodes stay
 * ready all the same.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { needing } from '../../src/base/testing/needs.ts'
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { countWakeups } from '../harness/wakeups.ts'

/** Two beats on a metered link of three nodes. */
const WINDOW_MS = 20_000
/** Of both directions together; half of what a follower of release 0.1.0 takes. */
const FAST_BYTES_PER_S = 2_500
/** Of a daemon's main thread: a few for all links together, and what else it does. */
const WAKES_PER_S = 15
/** About 100 are usual; a window may hold a beat more than its share. */
const METERED_BYTES_PER_S = 200

needing('namespaces').serial(
  'an idle swarm says little, and next to nothing where it costs',
  async (t) => {
    using hosts = new TestHosts('skt-i', '172.31.88', 3)
    await using swarm = await HostSwarm.formed(hosts, 3)
    const first = swarm.node(0)
    /** Bytes and wake-ups of each host so far. */
    const total = (): readonly (readonly number[])[] =>
      swarm.daemons.map(({ pid }, index) => {
        return [hosts.bytes(index, 'tx') + hosts.bytes(index, 'rx'), countWakeups(pid)]
      })
    /** Waits for a window in which no host exceeds the limits: what was changed has settled then. */
    const untilQuiet = (bytesPerS: number): Promise<boolean> =>
      until(
        `every host to take less than ${bytesPerS} bytes, and wake up ${WAKES_PER_S} times, a second`,
        async () => {
          const before = total()
          await sleep(WINDOW_MS)
          return total().every(([bytes = 0, wakes = 0], index) => {
            const [bytesBefore = 0, wakesBefore = 0] = before[index] ?? []
            const isQuiet = bytes - bytesBefore < (bytesPerS * WINDOW_MS) / 1_000
            return isQuiet && wakes - wakesBefore < (WAKES_PER_S * WINDOW_MS) / 1_000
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
