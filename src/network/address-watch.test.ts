/* Tests when address changes are reported, using both simulated and real kernel events. */
import { setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import { until } from '../base/testing/until.ts'
import { systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { ManualClock } from '../control/testing/manual-clock.ts'
import { kernelTest } from './netlink/testing/sandbox.ts'
import { AddressWatch, CHANGES_MAX, COALESCE_MS, WINDOW_MS } from './address-watch.ts'

/** Creates a watch on a fake host whose addresses the test controls. */
function createFixture() {
  const clock = new ManualClock()
  const host = { addresses: ['192.0.2.1'], reads: 0 }
  const read = (): readonly string[] => {
    host.reads += 1
    return host.addresses
  }
  const watch = new AddressWatch({ clock, log: silentLogger, read })
  const reported: string[] = []
  const unsubscribe = watch.onChange(() => reported.push(host.addresses.join(' ')))
  const setAddresses = (...addresses: string[]): void => {
    host.addresses = addresses
    watch.scheduleCheck()
  }
  return { clock, host, watch, reported, unsubscribe, setAddresses }
}

test('a burst of events causes one check, and only real changes are reported', async (t) => {
  const { clock, host, watch, reported, unsubscribe, setAddresses } = createFixture()
  for (let count = 0; count < 100; count += 1) watch.scheduleCheck()
  await clock.advance(COALESCE_MS)
  t.deepEqual([host.reads, reported], [2, []])
  setAddresses('192.0.2.1', '2001:db8::1')
  setAddresses('192.0.2.1')
  await clock.advance(COALESCE_MS)
  t.deepEqual(reported, [], 'an address removed before the check is not reported')
  setAddresses('192.0.2.2')
  await clock.advance(COALESCE_MS)
  t.deepEqual(reported, ['192.0.2.2'])
  unsubscribe()
  setAddresses('192.0.2.3')
  await clock.advance(COALESCE_MS)
  t.deepEqual(reported, ['192.0.2.2'])
  t.is(clock.pending, 0, 'no timer remains')
})

test('immediate listeners see every change of a flapping address', async (t) => {
  const { clock, watch, setAddresses } = createFixture()
  let changes = 0
  watch.immediate.onChange(() => (changes += 1))
  for (let count = 0; count < 2 * CHANGES_MAX; count += 1) {
    setAddresses(`10.0.0.${count}`)
    await clock.advance(COALESCE_MS)
  }
  t.is(changes, 2 * CHANGES_MAX)
})

test('a flapping address is rate-limited, and its final state is reported', async (t) => {
  const { clock, reported, setAddresses } = createFixture()
  const startMs = clock.monotonicMs()
  for (let count = 0; count < 50; count += 1) {
    setAddresses(...(count % 2 === 0 ? [] : ['192.0.2.1']))
    await clock.advance(1_000)
  }
  t.is(reported.length, CHANGES_MAX)
  setAddresses('192.0.2.9')
  await clock.advance(WINDOW_MS - (clock.monotonicMs() - startMs) + COALESCE_MS)
  t.deepEqual(reported.slice(CHANGES_MAX), ['192.0.2.9'])
  await clock.advance(WINDOW_MS)
  setAddresses('192.0.2.10')
  await clock.advance(COALESCE_MS)
  t.is(reported.at(-1), '192.0.2.10', 'reports are immediate again after a quiet period')
  t.is(clock.pending, 0)
})

test('a disposed watch leaves no timer and reports nothing', async (t) => {
  const { clock, watch, reported, setAddresses } = createFixture()
  setAddresses('192.0.2.2')
  watch[Symbol.dispose]()
  t.is(clock.pending, 0)
  await clock.advance(COALESCE_MS)
  t.deepEqual(reported, [])
})

kernelTest('address and link events from the kernel trigger reports', async (t, sandbox) => {
  const read = (): readonly string[] => {
    const output = sandbox.run('ip -o addr show up scope global')
    return [...output.matchAll(/inet6? ([^/]+)\//g)].map((match) => match[1] ?? '').toSorted()
  }
  sandbox.run('ip link add e0 type bridge; ip link set e0 up; ip addr add 192.0.2.1/24 dev e0')
  const load = { type: 'loaded', native: sandbox.native } as const
  const components = { clock: systemClock, log: silentLogger, read }
  using watch = await AddressWatch.open(components, load, sandbox.netns)
  const reported: string[] = []
  watch.onChange(() => reported.push(read().join(' ')))
  sandbox.run('ip addr add 192.0.2.2/24 dev e0; ip addr add 2001:db8::2/64 dev e0 nodad')
  const all = '192.0.2.1 192.0.2.2 2001:db8::2'
  await until('new addresses are reported', () => reported.at(-1) === all)
  sandbox.run('ip link set e0 down')
  await until('an interface going down is reported', () => reported.at(-1) === '')
  const { length } = reported
  sandbox.run('ip link add e1 type bridge; ip link set e1 up; ip link del e1')
  await sleep(2 * COALESCE_MS)
  t.is(reported.length, length, 'interfaces without addresses are ignored')
})

kernelTest(
  'the watch logs a warning and reports nothing when it cannot subscribe',
  async (t, sandbox) => {
    const { native } = sandbox
    const warnings: string[] = []
    const log = { ...silentLogger, warn: (_fields: object, text: string) => warnings.push(text) }
    const components = { clock: systemClock, log, read: () => [] }
    using watch = await AddressWatch.open(components, { type: 'loaded', native }, '/no/namespace')
    t.deepEqual(warnings, ['cannot watch for address changes; they will be reported late'])
    t.notThrows(() => watch.onChange(() => t.fail())())
  },
)
