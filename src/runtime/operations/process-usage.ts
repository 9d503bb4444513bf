/** Measures a container without cgroups by summing over its processes. Source: proc(5). */
import { NS_PER_TICK, type ResourceUsage } from './cgroup-usage.ts'
import { numberAfter, readKernelFile } from './kernel-file.ts'

const KIB = 1024

export function sumProcessUsage(pids: readonly number[]): ResourceUsage {
  const all = pids.map(readProcessUsage)
  const sum = (key: keyof (typeof all)[number]): number =>
    all.reduce((total, usage) => total + usage[key], 0)
  return {
    cpuNs: sum('userNs') + sum('systemNs'),
    cpuUserNs: sum('userNs'),
    cpuSystemNs: sum('systemNs'),
    memoryBytes: sum('residentBytes'),
    memoryCacheBytes: 0,
    memoryAnonymousBytes: sum('anonymousBytes'),
    memoryFileBytes: sum('residentBytes') - sum('anonymousBytes'),
    processes: pids.length,
    readBytes: sum('readBytes'),
    writtenBytes: sum('writtenBytes'),
  }
}

function readProcessUsage(pid: number) {
  const stat = readKernelFile(`/proc/${pid}/stat`)
  // The list starts at the state field, after the name. `utime` is field 14.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  const field = (number: number): number => Number(fields[number - 3] ?? 0)
  // `stat` counts memory in pages, whose size varies: it is 16 KiB on a Raspberry Pi 5.
  const status = readKernelFile(`/proc/${pid}/status`)
  const io = readKernelFile(`/proc/${pid}/io`)
  return {
    // Fields 16 and 17 hold the time of exited children, without which the sum would fall.
    userNs: (field(14) + field(16)) * NS_PER_TICK,
    systemNs: (field(15) + field(17)) * NS_PER_TICK,
    residentBytes: (numberAfter(status, 'VmRSS:') ?? 0) * KIB,
    anonymousBytes: (numberAfter(status, 'RssAnon:') ?? 0) * KIB,
    readBytes: numberAfter(io, 'read_bytes:') ?? 0,
    writtenBytes: numberAfter(io, 'write_bytes:') ?? 0,
  }
}
