/** A machine with a small disk, little memory and a clock of its own, which measures its usage. */
import { execFileSync } from 'node:child_process'
import { existsSync, globSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { SKEIN, until } from '../../scripts/daemon-process.ts'
import { diskUsage } from '../../src/host/disk-space.ts'
import type { TestHosts } from '../harness/hosts.ts'
import { Machine } from '../harness/machine.ts'
import { PowerDisk } from '../harness/power-disk.ts'
import { MachineClock } from './clock.ts'

export const DISK_MIB = 640
export const MEMORY_MIB = 768
const SECTOR_BYTES = 512

const MEMORY_ROOT = '/sys/fs/cgroup/memory'
/** With cgroup v2, the machines share the host's memory. */
export const canLimitMemory = existsSync(join(MEMORY_ROOT, 'memory.limit_in_bytes'))

/** Runs a command in the memory cgroup `$0`, which it then sees as the root of the hierarchy. */
const CONFINE = `echo $$ >"$0/cgroup.procs" && mount --bind "$0" ${MEMORY_ROOT} &&
  exec unshare --cgroup "$@"`

export interface Usage {
  readonly diskBytes: number
  /** The daemon's resident memory. */
  readonly memoryBytes: number
  /** What the disk has received since the previous measurement, including the journal. */
  readonly writtenBytes: number
  readonly keptVolumes: number
}

export class Box extends Machine {
  readonly clock: MachineClock
  readonly #cgroup: string
  /** The counter belongs to the loop device, which may be another one after a power cut. */
  #sectorsBefore: number
  #writtenBytes = 0

  constructor(hosts: TestHosts, index: number, name: string, directory: string) {
    const clock = new MachineClock(directory, name)
    const own = /^\d+:memory:(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1] ?? ''
    const cgroup = join(MEMORY_ROOT, own, `${basename(directory)}-${name}`)
    const variables = Object.entries(clock.env).map((entry) => entry.join('='))
    const confine = canLimitMemory ? ['sh', '-c', CONFINE, cgroup] : []
    super(hosts, index, {
      name,
      directory,
      disk: new PowerDisk(DISK_MIB, join(directory, `skein-disk-${name}`)),
      program: { command: [...confine, 'env', ...variables, SKEIN], flags: [] },
    })
    this.clock = clock
    this.#cgroup = cgroup
    this.#sectorsBefore = this.#sectors()
  }

  async boot(wallMs: number, options: { readonly isSynchronised: boolean }): Promise<void> {
    this.clock.reset(wallMs, options)
    if (canLimitMemory) {
      mkdirSync(this.#cgroup, { recursive: true })
      writeFileSync(join(this.#cgroup, 'memory.limit_in_bytes'), `${MEMORY_MIB}M`)
    }
    await this.start()
  }

  override async cutPower(): Promise<void> {
    this.#countWrites()
    await super.cutPower()
    this.#sectorsBefore = this.#sectors()
    await until(`the cgroups of ${this.name} to be empty`, () => {
      for (const group of globSync(`${this.#cgroup}/**/`).toSorted().toReversed()) rmdirSync(group)
      return Promise.resolve(true)
    })
  }

  measure(): Usage {
    this.#countWrites()
    const writtenBytes = this.#writtenBytes
    this.#writtenBytes = 0
    const status = readFileSync(`/proc/${this.daemon.pid}/status`, 'utf8')
    return {
      diskBytes: diskUsage(this.disk.path).usedBytes,
      memoryBytes: Number(/^VmRSS:\s*(\d+)/m.exec(status)?.[1]) * 1024,
      writtenBytes,
      keptVolumes: globSync(this.path('volumes/*-kept-*')).length,
    }
  }

  #countWrites(): void {
    const sectors = this.#sectors()
    this.#writtenBytes += (sectors - this.#sectorsBefore) * SECTOR_BYTES
    this.#sectorsBefore = sectors
  }

  #sectors(): number {
    const device = execFileSync('findmnt', ['-no', 'SOURCE', this.disk.path], { encoding: 'utf8' })
    const counters = readFileSync(`/sys/block/${basename(device.trim())}/stat`, 'utf8')
    return Number(counters.trim().split(/\s+/)[6])
  }
}
