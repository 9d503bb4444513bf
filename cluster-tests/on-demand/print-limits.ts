/**
 * Runs in a guest: starts a container with the given runtime, changes its limits twice, and prints
 * what the container sees each time. It also asks for settings that cgroup v2 lacks, and fails if
 * the measured usage differs from the cgroup's files.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import {
  decodeContainerChanges,
  decodeContainerCreate,
} from '../../src/api/containers/schemas/container-create.ts'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { systemRandom } from '../../src/base/random.ts'
import { until } from '../../src/base/testing/until.ts'
import { applyChanges } from '../../src/containers/standalone/container-changes.ts'
import { copyLayers } from '../../src/image/storage/layer-copy.ts'
import type { TaskNetworks } from '../../src/runtime/executor.ts'
import { probeRuntimes } from '../../src/runtime/oci/probe.ts'
import { makeRootfs } from '../../src/runtime/testing/rootfs.ts'
import { testPlan } from '../../src/runtime/testing/test-plans.ts'
import { PRINT_LIMITS } from '../harness/cgroup-limits.ts'
import { requireCapability } from '../../src/runtime/classes/runtimes.ts'

const MIB = 2 ** 20
const Path = '/dev/loop0'
const HostConfig = {
  Memory: 64 * MIB,
  PidsLimit: 50,
  MemorySwappiness: 0,
  OomKillDisable: true,
  BlkioWeight: 300,
  BlkioDeviceReadBps: [{ Path, Rate: 1e6 }],
  BlkioDeviceWriteBps: [{ Path, Rate: 2e6 }],
  BlkioDeviceReadIOps: [{ Path, Rate: 300 }],
  BlkioDeviceWriteIOps: [{ Path, Rate: 400 }],
}
const CHANGES = [
  { Memory: 128 * MIB, MemorySwap: 128 * MIB, PidsLimit: 0, NanoCpus: 5e8 },
  { MemorySwap: -1 },
]

// As systemd does, enable the controllers below the root, and give them a group.
execFileSync(
  'sh',
  ['-c', 'mkdir init.scope; echo +memory +io +cpu +pids >cgroup.subtree_control'],
  { cwd: '/sys/fs/cgroup' },
)

const dataDirectory = mkdtempSync('/dev/shm/limits-')
const rootfs = join(dataDirectory, 'rootfs')
mkdirSync(rootfs)
await makeRootfs(rootfs)
// The guest has no nftables, and the container does not use the network.
const nothing = (): Promise<never> => Promise.resolve(undefined as never)
const network: TaskNetworks = { probe: nothing, attach: nothing, detach: nothing, dispose: nothing }
const { executor, rejections } = await probeRuntimes(
  { clock: systemClock, random: systemRandom, log: silentLogger, network, copyLayers },
  {
    dataDirectory,
    candidates: [{ runtime: process.argv[2] === 'runc' ? 'runc' : 'crun', monitor: 'conmon' }],
  },
)
if (executor === undefined) throw new Error(rejections.join('; '))

let request = decodeContainerCreate({ Image: 'busybox:1', HostConfig }, 'app')
const options = { script: 'sleep 600', resources: request.spec.Resources }
const plan = { ...(await testPlan({ dataDirectory, rootfs }, options)), local: request.local }
await executor.prepare(plan, { signal: new AbortController().signal })
const { pid } = await executor.start(plan)
// The figures are steady once the program is asleep.
await until(() => readFileSync(`/proc/${pid}/stat`, 'utf8').includes(') S '))
const print = async (): Promise<void> => {
  execFileSync('nsenter', [`--target=${pid}`, '--mount', '/bin/sh', '-c', PRINT_LIMITS], {
    stdio: 'inherit',
  })
  const read = (name: string): string =>
    readFileSync(`/proc/${pid}/root/sys/fs/cgroup/${name}`, 'utf8')
  const usage = await requireCapability(executor, 'stats').usage(plan.directory)
  const { quotaUs = 'max', periodUs = 100_000 } = usage.cpuLimit ?? {}
  assert.equal(`${quotaUs} ${periodUs}\n`, read('cpu.max'))
  assert.equal(usage.memoryLimitBytes, Number(read('memory.max')))
  assertClose(usage.memoryBytes, Number(read('memory.current')))
  assertClose(usage.cpuNs, 1000 * Number(/usage_usec (\d+)/.exec(read('cpu.stat'))?.[1]))
}
await print()
for (const change of CHANGES) {
  request = applyChanges(request, decodeContainerChanges(change))
  const limits = { resources: request.spec.Resources, kernel: request.local.limits }
  await requireCapability(executor, 'update').updateLimits(plan.directory, limits)
  await print()
}
await executor.remove(plan.directory)

function assertClose(measured: number, actual: number): void {
  assert.ok(Math.abs(measured / actual - 1) <= 0.05, `measured ${measured}, but it is ${actual}`)
}
