/**
 * Converts and checks the resource limits in `HostConfig`. Errors and warnings use dockerd's
 * messages, because scripts and search engines know them.
 */
import { SwarmError } from '../../../base/errors.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import {
  MEMORY_BYTES_MIN,
  type BlockDeviceLimit,
  type KernelLimits,
  type LimitKind,
} from '../../../runtime/standalone-container.ts'
import type { PlainRecord } from '../../../store/plain-value.ts'
import type { TaskSpec } from '../../../store/specs/spec.ts'
import type { HostConfig } from './container-body.ts'
import { isEmpty } from '../../../base/json.ts'

/** Each field with the kernel feature that it needs, and the two parts of its warning. */
const REQUIREMENTS: readonly (readonly [keyof HostConfig, LimitKind, string, string])[] = [
  ['Memory', 'memory', 'memory limit capabilities', 'Limitation discarded'],
  ['MemorySwap', 'swap', 'swap limit capabilities', 'Memory limited without swap'],
  [
    'MemorySwappiness',
    'swappiness',
    'memory swappiness capabilities',
    'Memory swappiness discarded',
  ],
  ['MemoryReservation', 'memory', 'memory soft limit capabilities', 'Limitation discarded'],
  ['OomKillDisable', 'oomKiller', 'OomKillDisable', 'OomKillDisable discarded'],
  ['PidsLimit', 'pids', 'PIDs limit capabilities', 'PIDs limit discarded'],
  ['NanoCpus', 'cpuQuota', 'CPU CFS scheduler', 'CPU limit discarded'],
  ['CpuShares', 'cpuShares', 'CPU shares', 'Shares discarded'],
  ['CpuPeriod', 'cpuQuota', 'CPU CFS scheduler', 'CPU period/quota discarded'],
  ['CpuQuota', 'cpuQuota', 'CPU CFS scheduler', 'CPU period/quota discarded'],
  ['CpusetCpus', 'cpuset', 'cpuset', 'Cpuset discarded'],
  ['CpusetMems', 'cpuset', 'cpuset', 'Cpuset discarded'],
  ['BlkioWeight', 'ioWeight', 'Block I/O weight', 'Weight discarded'],
  ['BlkioWeightDevice', 'ioWeight', 'Block I/O weight_device', 'Weight-device discarded'],
  [
    'BlkioDeviceReadBps',
    'ioRate',
    'BPS Block I/O read limit',
    'Block I/O BPS read limit discarded',
  ],
  [
    'BlkioDeviceWriteBps',
    'ioRate',
    'BPS Block I/O write limit',
    'Block I/O BPS write limit discarded',
  ],
  ['BlkioDeviceReadIOps', 'ioRate', 'IOPS Block read limit', 'Block I/O IOPS read limit discarded'],
  [
    'BlkioDeviceWriteIOps',
    'ioRate',
    'IOPS Block write limit',
    'Block I/O IOPS write limit discarded',
  ],
]

/** Converts the limits that services also have to service spec fields. */
export function toResources(host: HostConfig): NonNullable<TaskSpec['Resources']> {
  const { Memory: memory, NanoCpus: cpus, PidsLimit: pids, MemoryReservation: reserved } = host
  return {
    Limits: withoutUndefined({
      MemoryBytes: memory || undefined,
      NanoCPUs: cpus || undefined,
      Pids: pids || undefined,
    }),
    Reservations: withoutUndefined({ MemoryBytes: reserved || undefined }),
  }
}

export function toKernelLimits(host: HostConfig): KernelLimits {
  const blockDevices = [
    ...toDeviceLimits('weight', host.BlkioWeightDevice),
    ...toDeviceLimits('readBps', host.BlkioDeviceReadBps),
    ...toDeviceLimits('writeBps', host.BlkioDeviceWriteBps),
    ...toDeviceLimits('readIops', host.BlkioDeviceReadIOps),
    ...toDeviceLimits('writeIops', host.BlkioDeviceWriteIOps),
  ]
  return withoutUndefined({
    cpuShares: host.CpuShares || undefined,
    cpuPeriod: host.CpuPeriod || undefined,
    cpuQuota: host.CpuQuota || undefined,
    cpus: host.CpusetCpus || undefined,
    memoryNodes: host.CpusetMems || undefined,
    memoryAndSwap: host.MemorySwap || undefined,
    // The docker CLI sends -1 for "not set".
    swappiness: host.MemorySwappiness === -1 ? undefined : host.MemorySwappiness,
    disablesOomKiller: host.OomKillDisable || undefined,
    blockWeight: host.BlkioWeight || undefined,
    blockDevices: blockDevices.length === 0 ? undefined : blockDevices,
  })
}

function toDeviceLimits(
  kind: BlockDeviceLimit['kind'],
  devices: HostConfig['BlkioWeightDevice'] = [],
): BlockDeviceLimit[] {
  return devices.map(({ Path: path = '', Rate: rate = 0, Weight: weight = 0 }) => {
    return { kind, path, value: kind === 'weight' ? weight : rate }
  })
}

/** Rejects limits that are out of range. @throws INVALID_ARGUMENT */
export function assertLimitsInRange(host: HostConfig): void {
  const {
    swappiness,
    cpuPeriod,
    cpuQuota = 0,
    blockWeight,
    blockDevices = [],
  } = toKernelLimits(host)
  const weights = blockDevices.filter(({ kind, value }) => kind === 'weight' && value !== 0)
  const problem = [
    (host.Memory ?? 0) < 0 && 'Minimum memory limit allowed is 6MB',
    isOutside(swappiness, 0, 100) &&
      `Invalid value: ${swappiness}, valid memory swappiness range is 0-100`,
    isOutside(cpuPeriod, 1000, 1_000_000) &&
      'CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)',
    cpuQuota > 0 && cpuQuota < 1000 && 'CPU cfs quota can not be less than 1ms (i.e. 1000)',
    [blockWeight, ...weights.map(({ value }) => value)].some((value) =>
      isOutside(value, 10, 1000),
    ) && 'Range of blkio weight is from 10 to 1000',
    blockDevices.some(({ path, value }) => !path.startsWith('/') || value < 0) &&
      'a block I/O limit requires an absolute device path and a rate that is not negative',
  ].find((message) => message !== false)
  if (problem !== undefined) throw new SwarmError('INVALID_ARGUMENT', problem)
}

function isOutside(value: number | undefined, min: number, max: number): boolean {
  return value !== undefined && (value < min || value > max)
}

/** What `inspect` shows for a discarded limit. Numbers that are not listed become 0. */
const DISCARDED_VALUES: PlainRecord = {
  MemorySwap: -1,
  MemorySwappiness: null,
  OomKillDisable: null,
  PidsLimit: null,
  CpusetCpus: '',
  CpusetMems: '',
}

/** Resets the limits in a complete `HostConfig` that the node does not enforce, as dockerd does. */
export function withoutDiscardedLimits(
  host: Readonly<Record<string, unknown>>,
  enforced: ReadonlySet<LimitKind>,
): Readonly<Record<string, unknown>> {
  const result = { ...host }
  for (const [field, kind] of REQUIREMENTS) {
    const value = host[field]
    if (enforced.has(kind) || (!value && field !== 'MemorySwappiness')) continue
    const fallback = Array.isArray(value) ? [] : 0
    result[field] = field in DISCARDED_VALUES ? DISCARDED_VALUES[field] : fallback
  }
  return result
}

/** Returns the warnings about the limits in a `HostConfig`, given those that the node enforces. */
export function limitWarnings(host: PlainRecord, enforced: ReadonlySet<LimitKind>): string[] {
  const memoryBytes = Number(host['Memory'] ?? 0)
  const isLimited = memoryBytes > 0 && enforced.has('memory')
  const isRequested = (field: keyof HostConfig): boolean => {
    const value = host[field]
    // A memory limit implies a swap limit.
    if (field === 'MemorySwap') return isLimited && value !== -1
    return value !== -1 && (field === 'MemorySwappiness' ? value !== undefined : !isEmpty(value))
  }
  const warnings: string[] = []
  if (host['OomKillDisable'] === true && enforced.has('oomKiller') && !isLimited) {
    warnings.push(
      'OOM killer is disabled for the container, but no memory limit is set, this can result in ' +
        'the system running out of resources.',
    )
  }
  for (const [field, kind, feature, effect] of REQUIREMENTS) {
    if (!isRequested(field) || enforced.has(kind)) continue
    warnings.push(
      `Your kernel does not support ${feature} or the cgroup is not mounted. ${effect}.`,
    )
  }
  // A tiny limit usually means that the unit was left out, as in `--memory 512`.
  if (memoryBytes > 0 && memoryBytes < MEMORY_BYTES_MIN) {
    const minimum = `${MEMORY_BYTES_MIN / 2 ** 20} MiB`
    warnings.push(`memory limit of ${memoryBytes} bytes: raised to the minimum, ${minimum}`)
  }
  return [...new Set(warnings)]
}
