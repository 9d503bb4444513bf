/** Parses the flags for resource limits. */
import type { HostConfig } from '../../api/containers/schemas/container-body.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { parseBytes } from '../../formats/quantity.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { invalidFlag } from '../parser/command.ts'
import { parseUlimit } from './container-flags.ts'

/** Reads a flag whose value may be negative. @throws CommandError */
export function parseInteger(args: Arguments, name: string): number | undefined {
  const text = args.text(name)
  if (text === undefined) return undefined
  if (/^-?\d{1,15}$/.test(text)) return Number(text)
  throw invalidFlag(name, text, 'must be an integer')
}

/** Reads the limits of `run`. @throws CommandError */
export function parseRunLimits(args: Arguments): HostConfig {
  const rates = (flag: string, unit: 'size' | 'count'): HostConfig['BlkioDeviceReadBps'] =>
    parseDeviceValues(args, flag, unit)?.map(([Path, Rate]) => ({ Path, Rate }))
  const weights = parseDeviceValues(args, 'blkio-weight-device', 'count')
  return withoutUndefined({
    BlkioWeight: args.number('blkio-weight', 'uint'),
    BlkioWeightDevice: weights?.map(([Path, Weight]) => ({ Path, Weight })),
    BlkioDeviceReadBps: rates('device-read-bps', 'size'),
    BlkioDeviceWriteBps: rates('device-write-bps', 'size'),
    BlkioDeviceReadIOps: rates('device-read-iops', 'count'),
    BlkioDeviceWriteIOps: rates('device-write-iops', 'count'),
    CpuPeriod: args.number('cpu-period', 'uint'),
    CpuQuota: parseInteger(args, 'cpu-quota'),
    CpuShares: args.number('cpu-shares', 'uint'),
    NanoCpus: args.number('cpus', 'decimal'),
    Memory: args.number('memory', 'bytes'),
    MemoryReservation: args.number('memory-reservation', 'bytes'),
    MemorySwap: parseSwap(args),
    MemorySwappiness: parseInteger(args, 'memory-swappiness'),
    OomKillDisable: args.flag('oom-kill-disable') || undefined,
    PidsLimit: parseInteger(args, 'pids-limit'),
    ShmSize: args.number('shm-size', 'bytes'),
    Ulimits: args.list('ulimit').map((text) => ({ ...parseUlimit(text) })),
  })
}

/**
 * Reads the swap flags of a service. As in Docker, `--memory-swap` is the swap alone here, whereas
 * for `run` it includes the memory.
 * @throws CommandError
 */
export function parseServiceSwap(args: Arguments): NonNullable<TaskSpec['Resources']> {
  return withoutUndefined({
    SwapBytes: parseSwap(args),
    MemorySwappiness: parseInteger(args, 'memory-swappiness'),
  })
}

function parseSwap(args: Arguments): number | undefined {
  const text = args.text('memory-swap')
  if (text === undefined) return undefined
  const bytes = text === '-1' ? -1 : parseBytes(text)
  if (!Number.isNaN(bytes)) return bytes
  throw invalidFlag('memory-swap', text, 'must be -1 or a size such as 512m')
}

/** Parses values such as `/dev/sda:10mb`. A path in /dev/disk may itself contain colons. */
function parseDeviceValues(
  args: Arguments,
  flag: string,
  unit: 'size' | 'count',
): (readonly [path: string, value: number])[] | undefined {
  if (!args.has(flag)) return undefined
  return args.list(flag).map((text) => {
    const [, path = '', amount = ''] = /^(\/dev\/.+):([^:]+)$/.exec(text) ?? []
    const value = unit === 'size' || /^\d+$/.test(amount) ? parseBytes(amount) : Number.NaN
    if (Number.isSafeInteger(value)) return [path, value]
    const example = unit === 'size' ? '/dev/sda:10mb' : '/dev/sda:100'
    throw invalidFlag(flag, text, `must be a device and a ${unit}, such as ${example}`)
  })
}
