/** Types and helpers for the IPVS test cases, which run sequentially inside a guest. */
import { execFileSync } from 'node:child_process'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import type { Native } from '../../src/host/addon.ts'
import { IpvsBalancer, type IpvsOptions } from '../../src/network/ipvs/ipvs-balancer.ts'
import { KernelTable } from '../../src/network/ipvs/kernel-table.ts'
import type { PacketMarks } from '../../src/network/ipvs/packet-marks.ts'
import { TimeSlices } from '../../src/base/time-slices.ts'

export interface CaseContext {
  readonly native: Native
  /** Adds a note to the case's result. */
  readonly note: (text: string) => void
}

/** A behaviour to check on a kernel with IPVS. */
export interface Case {
  readonly title: string
  readonly run: (context: CaseContext) => Promise<void>
}

/** A no-op implementation, since programming the service table does not require marks. */
export const NO_MARKS: PacketMarks = {
  apply: () => Promise.resolve(),
  change: () => Promise.resolve(),
  check: () => Promise.resolve(false),
  remove: () => Promise.resolve(),
  close: () => undefined,
}

/** Runs a shell command and returns its output. */
export function sh(command: string): string {
  return execFileSync('sh', ['-c', command], { encoding: 'utf8' })
}

/** Number of namespaces created so far. They exist until the guest powers off. */
let namespaceCount = 0
export function freshNamespace(): string {
  namespaceCount += 1
  const name = `t${namespaceCount}`
  sh(`ip netns add ${name} && ip netns exec ${name} ip link set lo up`)
  return `/run/netns/${name}`
}

/** Runs a shell command inside a namespace and returns its output. */
export function shInNamespace(netns: string, command: string): string {
  return execFileSync('nsenter', [`--net=${netns}`, 'sh', '-c', command], { encoding: 'utf8' })
}

/** Opens a namespace's IPVS table. */
export function openTable(native: Native, netns: string): Promise<KernelTable> {
  return KernelTable.open({ native, slices: new TimeSlices(systemClock) }, { netns })
}

/** Opens an IPVS driver without packet marks in a namespace. */
export function openBalancer(
  native: Native,
  netns: string,
  options: IpvsOptions = {},
): Promise<IpvsBalancer> {
  const components = { native, clock: systemClock, log: silentLogger, marks: NO_MARKS }
  return IpvsBalancer.open(components, { netns, ...options })
}
