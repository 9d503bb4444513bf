/** Tests which limits a host has, and the cgroup settings that a task gets there. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'ava'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import type { TaskLimits } from '../executor.ts'
import type { LimitKind } from '../standalone-container.ts'
import { readCgroupInfo, type CgroupInfo } from './cgroup-info.ts'
import { resolveDevices } from './devices.ts'
import { cgroupResources } from './resources.ts'
import { kernelLimitations } from './unenforced-limits.ts'

const MIB = 2 ** 20
const V1 = 'tmpfs ROOT tmpfs rw 0 0\ncgroup ROOT/cpu cgroup rw,cpu 0 0\n'
const V2 = 'cgroup2 ROOT cgroup2 rw 0 0\n'

/** Reads a cgroup tree that consists of plain files. */
async function readTree(mounts: string, files: Record<string, string> = {}): Promise<CgroupInfo> {
  await using directory = await temporaryDirectory()
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(directory.path, name)), { recursive: true })
    writeFileSync(join(directory.path, name), text)
  }
  return readCgroupInfo(mounts.replaceAll('ROOT', directory.path), directory.path)
}

function hostWith(...limits: readonly LimitKind[]): CgroupInfo {
  return { mode: 'v2', limits: new Set(limits), isReadOnly: false }
}

test('the cgroup layout is recognised: version 2, version 1, hybrid, none', async (t) => {
  const empty = { 'cgroup.controllers': '' }
  t.like(await readTree(V2, empty), hostWith())
  t.is((await readTree(V1)).mode, 'v1')
  t.is((await readTree(`${V1}cgroup2 ROOT/unified cgroup2 rw 0 0\n`)).mode, 'hybrid')
  t.is((await readTree('')).mode, 'none')
  t.true((await readTree(V2.replace('rw', 'ro,nosuid'), empty)).isReadOnly, 'as in a container')
})

test('the available limits follow from the controllers and their files', async (t) => {
  const v1 = { 'memory/memory.limit_in_bytes': '', 'blkio/blkio.bfq.io_serviced': '' }
  t.deepEqual([...(await readTree(V1, v1)).limits], ['memory', 'ioWeight'])
  const raspberryPi = await readTree(V2, { 'cgroup.controllers': 'io pids\n' })
  t.deepEqual([...raspberryPi.limits], ['ioWeight', 'ioRate', 'pids'])
  const withoutSwapAccounting = await readTree(V2, {
    'cgroup.controllers': 'io memory\n',
    'cgroup.subtree_control': 'io memory\n',
    'system.slice/memory.max': '',
    'system.slice/io.max': '',
  })
  t.deepEqual([...withoutSwapAccounting.limits], ['ioRate', 'memory'])
})

test('a missing limit is explained by its cause', (t) => {
  const explain = (cgroups: CgroupInfo): string[] =>
    kernelLimitations(cgroups).map(({ message, advice }) => `${message}; ${advice}`)
  const complete = hostWith('memory', 'swap', 'swappiness', 'cpuQuota', 'pids')
  t.deepEqual(explain(complete), [])
  const { disabled = [] } = readCgroupInfo('', '/', 'quiet cgroup_disable=hugetlb,memory rw\n')
  const [raspberryPi, ...others] = explain({ ...hostWith('cpuQuota', 'pids'), disabled })
  t.regex(raspberryPi ?? '', /^memory limits .* cgroup_disable=memory; .*firmware\/cmdline\.txt/)
  t.deepEqual(others, [])
  t.regex(explain(hostWith('memory', 'swap', 'swappiness')).join(), /CFS_BANDWIDTH.*CGROUP_PIDS/)
  t.like(kernelLimitations(hostWith('memory', 'cpuQuota', 'pids')), [
    { affects: ['swap-limit'], isExpected: undefined },
    { affects: ['swappiness'], isExpected: true },
  ])
  t.regex(explain({ ...hostWith(), mode: 'none' }).join(), /^resource limits .* no cgroups/)
})

test('a task gets the limits that the kernel has; CPU reservations are ignored', (t) => {
  const limits = {
    resources: {
      Limits: { NanoCPUs: 5e8, MemoryBytes: 64 * MIB, Pids: 20 },
      Reservations: { NanoCPUs: 2e9, MemoryBytes: 1024 },
      MemorySwappiness: 0,
    },
    kernel: { blockWeight: 300 },
  }
  const weightDevice = [{ major: 8, minor: 0, weight: 200 }]
  const host = hostWith('memory', 'swap', 'swappiness', 'cpuQuota', 'cpuShares', 'pids', 'ioWeight')
  t.deepEqual(cgroupResources(limits, host, { weightDevice }), {
    memory: { limit: 64 * MIB, swap: 128 * MIB, reservation: 1024, swappiness: 0 },
    cpu: { quota: 50_000, period: 100_000 },
    pids: { limit: 20 },
    blockIO: { weight: 300, weightDevice },
  })
  t.deepEqual(cgroupResources(limits, hostWith('pids'), { weightDevice }), { pids: { limit: 20 } })
})

test('a service sets its swap alone, and a container sets memory plus swap', (t) => {
  const total = (resources: TaskLimits['resources'], kernel?: TaskLimits['kernel']): unknown =>
    cgroupResources({ resources, kernel }, hostWith('swap')).memory
  const Limits = { MemoryBytes: 20 * MIB }
  t.deepEqual(total({ Limits, SwapBytes: MIB }), { swap: 21 * MIB })
  t.deepEqual(total({ Limits, SwapBytes: 0 }), { swap: 20 * MIB })
  t.deepEqual(total({ Limits, SwapBytes: -1 }), { swap: -1 })
  t.deepEqual(total({ Limits }, { memoryAndSwap: 30 * MIB }), { swap: 30 * MIB })
  t.deepEqual(total({ Limits: { MemoryBytes: 512 } }, { memoryAndSwap: 512 }), { swap: 6 * MIB })
  t.is(total({}, { memoryAndSwap: -1 }), undefined, 'crun rejects swap without a memory limit')
})

test('a block I/O limit for something that is not a disk is refused', async (t) => {
  const blockDevices = [{ kind: 'readBps', path: '/dev/null', value: MIB }] as const
  await t.throwsAsync(resolveDevices({ limits: { blockDevices } }), {
    message: /^block I\/O limit for \/dev\/null: not a block device/,
  })
})

test('a device rule for both types keeps its numbers and access', async (t) => {
  const { rules } = await resolveDevices({ deviceRules: ['a 240:* r'] })
  const rule = { allow: true, major: 240, access: 'r' }
  t.deepEqual(rules, [
    { ...rule, type: 'b' },
    { ...rule, type: 'c' },
  ])
})
