/**
 * Reads the machine's CPU, memory, network and disk statistics. The files are generated in memory,
 * so reading them synchronously is cheaper than using the thread pool. Sources: proc(5) and the
 * kernel's `admin-guide/iostats.rst`.
 */
import { readFileSync, readdirSync } from 'node:fs'
import { catching, ignoreErrno } from '../base/errors.ts'

/** The columns of a `cpu` line in /proc/stat. Guest time is included in the first two. */
export const CPU_MODES = [
  'user',
  'nice',
  'system',
  'idle',
  'iowait',
  'irq',
  'softirq',
  'steal',
] as const

/** `USER_HZ` is 100 on every machine that Node runs on. */
const TICKS_PER_SECOND = 100
/** /proc/diskstats counts in this unit, whatever the disk's real sector size. */
const SECTOR_BYTES = 512

/** A row of `net/dev`: the name, and the first 4 of each direction's 8 columns. */
const TRAFFIC_ROW =
  /^ *([^:\s]+): *(\d+) +(\d+) +(\d+) +(\d+)(?: +\d+){4} +(\d+) +(\d+) +(\d+) +(\d+)/gm

export type CpuSeconds = Readonly<Record<(typeof CPU_MODES)[number], number>>

export interface InterfaceTraffic {
  readonly bytes: number
  readonly packets: number
  readonly errors: number
  readonly dropped: number
}

export interface Traffic {
  readonly received: InterfaceTraffic
  readonly sent: InterfaceTraffic
}

export interface InterfaceUsage extends Traffic {
  readonly name: string
}

export interface DiskUsage {
  readonly name: string
  readonly reads: number
  readonly readBytes: number
  readonly writes: number
  readonly writtenBytes: number
  readonly busySeconds: number
}

/** Reads the statistics under `root`, which only tests change. */
export class HostUsage {
  readonly #root: string
  /** The interfaces at the last listing, and the physical ones among them. */
  #listed = { names: new Set<string>(), physical: new Set<string>() }

  constructor(root = '') {
    this.#root = root
  }

  /** Returns the time that each online processor has spent in each mode, by processor number. */
  processors(): ReadonlyMap<string, CpuSeconds> {
    const lines = this.#read('/proc/stat').matchAll(/^cpu(\d+) (.*)$/gm)
    return new Map(
      lines.map(([, number = '', columns = '']) => {
        const ticks = parseNumbers(columns)
        const modes = CPU_MODES.map((mode, at) => [mode, (ticks[at] ?? 0) / TICKS_PER_SECOND])
        return [number, Object.fromEntries(modes) as CpuSeconds]
      }),
    )
  }

  /** Returns the sizes in /proc/meminfo in bytes, by their names, such as `MemAvailable`. */
  memory(): ReadonlyMap<string, number> {
    const lines = this.#read('/proc/meminfo').matchAll(/^(\S+): +(\d+) kB$/gm)
    return new Map(lines.map(([, name = '', kib]) => [name, Number(kib) * 1024]))
  }

  /**
   * Returns the traffic of the physical interfaces. Virtual ones would count the same packets
   * again, and each container adds one. If there is no physical interface, as inside a container,
   * the interfaces that have a default route are used instead.
   */
  interfaces(table = this.traffic()): readonly InterfaceUsage[] {
    const names = new Set(table.keys())
    // Listing the directory is slow with many containers, so do it only if the interfaces changed.
    if (names.symmetricDifference(this.#listed.names).size > 0) {
      const virtual = new Set(['lo', ...this.#list('/sys/devices/virtual/net')])
      this.#listed = { names, physical: names.difference(virtual) }
    }
    const { physical } = this.#listed
    const chosen = physical.size > 0 ? physical : this.#uplinks()
    return [...table].flatMap(([name, traffic]) => (chosen.has(name) ? { name, ...traffic } : []))
  }

  /** Returns the traffic of every interface, by name. */
  traffic(): ReadonlyMap<string, Traffic> {
    return parseTraffic(this.#read('/proc/net/dev'))
  }

  /** Returns the I/O of whole physical disks, without partitions, loop devices and the like. */
  disks(): readonly DiskUsage[] {
    const virtual = new Set(this.#list('/sys/devices/virtual/block'))
    const physical = new Set(this.#list('/sys/block')).difference(virtual)
    return [...this.#read('/proc/diskstats').matchAll(/^ *\d+ +\d+ (\S+) (.*)$/gm)]
      .filter(([, name = '']) => physical.has(name))
      .map(([, name = '', columns = '']) => {
        const numbers = parseNumbers(columns)
        const field = (number: number): number => numbers[number - 1] ?? 0
        return {
          name,
          reads: field(1),
          readBytes: field(3) * SECTOR_BYTES,
          writes: field(5),
          writtenBytes: field(7) * SECTOR_BYTES,
          busySeconds: field(10) / 1000,
        }
      })
  }

  #uplinks(): ReadonlySet<string | undefined> {
    const routes = this.#read('/proc/net/route').matchAll(/^(\S+)\t0{8}\t/gm)
    return new Set(routes.map(([, name]) => name))
  }

  #read(path: string): string {
    return catching(() => readFileSync(this.#root + path, 'utf8'), ignoreHidden) ?? ''
  }

  #list(path: string): readonly string[] {
    return catching(() => readdirSync(this.#root + path), ignoreHidden) ?? []
  }
}

/** Sandboxes and restricted service units hide parts of /proc and /sys. */
const ignoreHidden = ignoreErrno('ENOENT', 'EACCES', 'EPERM')

function parseNumbers(columns: string): readonly number[] {
  return columns.trim().split(/ +/).map(Number)
}

/** Parses a network namespace's `net/dev` file. */
export function parseTraffic(text: string): ReadonlyMap<string, Traffic> {
  const traffic = new Map<string, Traffic>()
  for (const row of text.matchAll(TRAFFIC_ROW)) {
    traffic.set(row[1] ?? '', { received: trafficAt(row, 2), sent: trafficAt(row, 6) })
  }
  return traffic
}

function trafficAt(row: readonly string[], start: number): InterfaceTraffic {
  return {
    bytes: Number(row[start]),
    packets: Number(row[start + 1]),
    errors: Number(row[start + 2]),
    dropped: Number(row[start + 3]),
  }
}
