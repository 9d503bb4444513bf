/** Tests changing, recording and restoring host settings, in private network namespaces. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'

import { silentLogger } from '../base/log.ts'
import { HostSettings, memoryRecordStore, type HostRecordStore } from './host-settings.ts'
import { ensureSettings } from './plane/settings.ts'
import { kernelTest, type Sandbox } from './netlink/testing/sandbox.ts'
import { nativeSettings } from './setting-access.ts'
import { hostRecordFile } from './host-record.ts'

const FORWARD = 'net/ipv4/ip_forward'
const FORWARD6 = 'net/ipv6/conf/all/forwarding'

/** Returns all settings of the namespace except counters. */
function sysctls(sandbox: Sandbox): string[] {
  const lines = sandbox.run('sysctl -a -r "^net\\." 2>/dev/null').trim().split('\n')
  return lines.filter((line) => !/nf_conntrack_count|^net\.core\./.test(line))
}

function createSettings({ native, netns }: Sandbox, store?: HostRecordStore): HostSettings {
  return new HostSettings(nativeSettings(native, netns), store)
}

function recordFile(t: ExecutionContext): HostRecordStore {
  const directory = mkdtempSync(join(tmpdir(), 'skein-record-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  return hostRecordFile(directory, silentLogger)
}

/** Sets up a host with three devices, per-device forwarding enabled, and redirects disabled. */
function setUpHost(sandbox: Sandbox): void {
  for (const name of ['d0', 'd1', 'd2']) sandbox.run(`ip link add ${name} type bridge`)
  sandbox.run(`cd /proc/sys/net; echo 0 >ipv4/ip_forward; echo 0 >ipv6/conf/all/forwarding
    echo 1 >ipv4/conf/d1/forwarding; echo 1 >ipv6/conf/d2/forwarding
    echo 0 >ipv4/conf/all/accept_redirects`)
}

kernelTest(
  'settings are restored, including those changed as a side effect',
  async (t, sandbox) => {
    setUpHost(sandbox)
    const before = sysctls(sandbox)
    const settings = createSettings(sandbox, recordFile(t))
    t.true(await settings.set(FORWARD, '1'))
    t.true(await settings.set('net/ipv6/conf/d0/accept_ra', '2'))
    t.true(await settings.set(FORWARD6, '1'))
    t.false(await settings.set(FORWARD, '1'), 'the value is already set')
    t.false(await settings.set('net/ipv4/vs/nothing', '1'), 'there is no such setting')
    t.is(await settings.read('net/ipv4/conf/d0/forwarding'), '1')
    t.notDeepEqual(sysctls(sandbox), before)
    await settings.restore()
    t.deepEqual(sysctls(sandbox), before)
    await settings.restore()
    t.deepEqual(sysctls(sandbox), before)
  },
)

kernelTest(
  'host devices accept router advertisements, including devices added later',
  async (t, sandbox) => {
    setUpHost(sandbox)
    const before = sysctls(sandbox)
    const settings = createSettings(sandbox)
    const options = { bridge: 'd0', tunnels: [], hasIpv6: true }
    await ensureSettings(settings, options)
    sandbox.run('ip link add late type bridge')
    const acceptRa = (name: string): Promise<string | undefined> =>
      settings.read(`net/ipv6/conf/${name}/accept_ra`)
    t.deepEqual([await acceptRa('d1'), await acceptRa('late')], ['2', '2'])
    t.is(await ensureSettings(settings, options), 0)
    sandbox.run('ip link del late')
    await settings.restore()
    const others = (lines: string[]): string[] => lines.filter((line) => !/\.d0\./.test(line))
    t.deepEqual(others(sysctls(sandbox)), others(before))
  },
)

kernelTest(
  'a new process restores the settings that an earlier one changed',
  async (t, sandbox) => {
    setUpHost(sandbox)
    const before = sysctls(sandbox)
    const store = recordFile(t)
    await createSettings(sandbox, store).claim('node0001')
    await createSettings(sandbox, store).set(FORWARD, '1')
    const after = createSettings(sandbox, store)
    t.is(await after.claimedNodeId(), 'node0001')
    t.true(await after.hasChanged(FORWARD))
    t.false(await after.set(FORWARD, '1'))
    await after.restore()
    t.deepEqual(sysctls(sandbox), before)
    t.is(await after.claimedNodeId(), undefined)
  },
)

kernelTest('a crash between recording and changing a setting is harmless', async (t, sandbox) => {
  setUpHost(sandbox)
  const before = sysctls(sandbox)
  const store = recordFile(t)
  const access = nativeSettings(sandbox.native, sandbox.netns)
  const crash = (): Promise<void> => Promise.reject(new Error('crash'))
  const dying = new HostSettings({ ...access, write: crash }, store)
  await t.throwsAsync(dying.set(FORWARD, '1'), { message: 'crash' })
  await createSettings(sandbox, store).restore()
  t.deepEqual(sysctls(sandbox), before)
})

kernelTest('changes made by someone else in the meantime are kept', async (t, sandbox) => {
  setUpHost(sandbox)
  const settings = createSettings(sandbox)
  await settings.set('net/ipv4/conf/d0/accept_source_route', '1')
  await settings.set(FORWARD, '1')
  sandbox.run('echo 0 >/proc/sys/net/ipv4/conf/d0/accept_source_route')
  sandbox.run(
    'echo 0 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv4/conf/d2/forwarding',
  )
  const changed = sysctls(sandbox)
  t.true(await settings.set(FORWARD, '1'), 'the reset is overridden')
  await settings.restore()
  t.deepEqual(sysctls(sandbox), changed)
})

kernelTest('a record from another boot is ignored', async (t, sandbox) => {
  setUpHost(sandbox)
  const store = memoryRecordStore()
  const access = nativeSettings(sandbox.native, sandbox.netns)
  const earlierBoot = { ...access, kernel: () => Promise.resolve('another boot') }
  await new HostSettings(earlierBoot, store).set(FORWARD, '1')
  const settings = createSettings(sandbox, store)
  t.false(await settings.hasChanged(FORWARD))
  await settings.restore()
  t.is(await settings.read(FORWARD), '1')
})

kernelTest(
  'a single setting can be restored, and restoring forwarding removes the forwarding filter',
  async (t, sandbox) => {
    setUpHost(sandbox)
    const settings = createSettings(sandbox, recordFile(t))
    const name = 'net/ipv6/conf/d0/accept_ra'
    await settings.set(name, '2')
    for (const family of ['ipv4', 'ipv6'] as const) t.true(await settings.forward(family))
    await settings.restoreSetting(name)
    t.is(await settings.read(name), '1')
    t.false(await settings.hasChanged(name))
    t.is(sandbox.run('nft list tables'), 'table ip skein_forward\ntable ip6 skein_forward\n')
    await settings.restore()
    t.is(sandbox.run('nft list tables'), '')
  },
)
