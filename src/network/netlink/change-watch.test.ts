import { until } from '../../base/testing/until.ts'
import { ChangeWatch, FULL_CHECK_CALLS } from './change-watch.ts'
import { kernelTest, openSocketIn } from './testing/sandbox.ts'

const SETUP =
  'ip link add br0 type bridge; ' +
  'ip link set lo up; ip address add 10.9.0.1/24 dev lo; ip route add 10.8.0.0/24 dev lo; ' +
  'ip rule add from 10.9.0.1 table 7; echo 1 >/proc/sys/net/ipv4/ip_forward; nft add table ip a'

for (const command of [
  'nft flush ruleset',
  'ip link del br0',
  'ip address del 10.9.0.1/24 dev lo',
  'ip route del 10.8.0.0/24',
  'ip rule del table 7',
  'echo 0 >/proc/sys/net/ipv4/ip_forward',
  'echo 1 >/proc/sys/net/ipv4/conf/br0/rp_filter; echo 2 >/proc/sys/net/ipv4/conf/br0/rp_filter',
]) {
  kernelTest(`a change is reported after: ${command}`, async (t, sandbox) => {
    sandbox.run(SETUP)
    await using socket = await openSocketIn(sandbox, 'netfilter')
    const closed = new Set<object>()
    const close: typeof sandbox.native.close = (handle) => {
      closed.add(handle)
      sandbox.native.close(handle)
    }
    const watch = new ChangeWatch(socket, { ...sandbox, native: { ...sandbox.native, close } })
    t.teardown(() => watch.close())
    t.true(await watch.mayHaveChanged(), 'nothing is known at first')
    t.false(await watch.mayHaveChanged())
    sandbox.run(command)
    if (!command.startsWith('nft')) await until('the event', () => closed.size > 0)
    t.true(await watch.mayHaveChanged())
    t.false(await watch.mayHaveChanged())
  })
}

kernelTest(
  'a change is also reported at regular intervals, and after an error',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox, 'netfilter')
    const watch = new ChangeWatch(socket)
    const reported = []
    for (let call = 1; call <= 2 * FULL_CHECK_CALLS; call += 1) {
      if (await watch.mayHaveChanged()) reported.push(call)
    }
    t.deepEqual(reported, [1, FULL_CHECK_CALLS, 2 * FULL_CHECK_CALLS])
    socket.close()
    t.true(await watch.mayHaveChanged())
  },
)
