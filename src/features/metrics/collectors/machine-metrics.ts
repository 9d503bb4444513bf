/** The machine's figures under node_exporter's names, and its size under cAdvisor's. */
import type { StatsFs } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { hostname, loadavg, machine, release, type, uptime, version } from 'node:os'
import { CPU_MODES, HostUsage } from '../../../host/host-usage.ts'
import type { DiskUsage, InterfaceTraffic } from '../../../host/host-usage.ts'
import { findHostMount } from '../../../host/mount-table.ts'
import { cachingCollector, counter, gauge, info, sample } from '../../../monitoring/collector.ts'
import type { Labels, Metric } from '../../../monitoring/collector.ts'
import type { MetricSources } from '../metric-sources.ts'

const MEMORY_FIELDS = {
  MemTotal: 'Usable memory.',
  MemAvailable: 'Memory available without swapping.',
  MemFree: 'Unused memory.',
  Buffers: 'Block device buffers.',
  Cached: 'Page cache.',
  SwapTotal: 'Swap space.',
  SwapFree: 'Unused swap space.',
}

function readMachine(host: HostUsage, sources: MetricSources) {
  return {
    nowSeconds: sources.api.clock.wallMs() / 1000,
    processors: host.processors(),
    memory: host.memory(),
    interfaces: host.interfaces(sources.hostTraffic()),
    disks: host.disks(),
    load: loadavg(),
  }
}

type MachineMetric = Metric<ReturnType<typeof readMachine>>

function openMachineReader(sources: MetricSources) {
  const host = new HostUsage()
  let bootSeconds = 0
  return () => {
    const reading = readMachine(host, sources)
    // Rounding must not change the value, because alerts take any change for a reboot.
    const estimate = reading.nowSeconds - uptime()
    if (Math.abs(estimate - bootSeconds) > 2) bootSeconds = Math.floor(estimate)
    return { ...reading, bootSeconds }
  }
}

function diskMetric(
  name: string,
  help: string,
  field: Exclude<keyof DiskUsage, 'name'>,
): MachineMetric {
  return counter(`${name}{device}`, help, ({ disks }) =>
    disks.map((disk) => sample({ device: disk.name }, disk[field])),
  )
}

function trafficMetrics(verb: string, side: 'received' | 'sent'): readonly MachineMetric[] {
  const metric = (unit: string, help: string, field: keyof InterfaceTraffic): MachineMetric =>
    counter(`node_network_${verb}_${unit}_total{device}`, help, ({ interfaces }) =>
      interfaces.map((traffic) => sample({ device: traffic.name }, traffic[side][field])),
    )
  return [
    metric('bytes', `Bytes ${side}.`, 'bytes'),
    metric('packets', `Packets ${side}.`, 'packets'),
    metric('errs', `Errors while packets were ${side}.`, 'errors'),
    metric('drop', `Packets dropped instead of being ${side}.`, 'dropped'),
  ]
}

/** The metrics have node_exporter's names, and cover only physical disks and network devices. */
export const machineMetrics = cachingCollector('machine', openMachineReader, [
  gauge('machine_cpu_cores', 'Number of logical processors.', ({ processors }) => processors.size),
  gauge('machine_memory_bytes', 'Installed memory.', ({ memory }) => memory.get('MemTotal')),
  info(
    'node_uname_info{nodename,sysname,release,version,machine}',
    'The host name and kernel version.',
    () => ({
      nodename: hostname(),
      sysname: type(),
      release: release(),
      version: version(),
      machine: machine(),
    }),
  ),
  gauge(
    'node_boot_time_seconds',
    'When the machine started, in Unix time.',
    ({ bootSeconds }) => bootSeconds,
  ),
  gauge('node_time_seconds', "The machine's clock, in Unix time.", ({ nowSeconds }) => nowSeconds),
  counter(
    'node_cpu_seconds_total{cpu,mode}',
    'Time that each processor spent in each mode.',
    ({ processors }) =>
      [...processors].flatMap(([cpu, times]) =>
        CPU_MODES.map((mode) => sample({ cpu, mode }, times[mode])),
      ),
  ),
  ...[1, 5, 15].map((minutes, index): MachineMetric =>
    gauge(`node_load${minutes}`, `The ${minutes}-minute load average.`, ({ load }) => load[index]),
  ),
  ...Object.entries(MEMORY_FIELDS).map(([field, help]): MachineMetric =>
    gauge(`node_memory_${field}_bytes`, help, ({ memory }) => memory.get(field)),
  ),
  diskMetric('node_disk_read_bytes_total', 'Bytes read.', 'readBytes'),
  diskMetric('node_disk_written_bytes_total', 'Bytes written.', 'writtenBytes'),
  diskMetric('node_disk_reads_completed_total', 'Completed reads.', 'reads'),
  diskMetric('node_disk_writes_completed_total', 'Completed writes.', 'writes'),
  diskMetric('node_disk_io_time_seconds_total', 'Time for which the disk was busy.', 'busySeconds'),
  ...trafficMetrics('receive', 'received'),
  ...trafficMetrics('transmit', 'sent'),
])

interface FileSystem {
  readonly labels: Labels
  readonly stats: StatsFs
}

/** The mounts are looked up only once, because every container makes the mount table longer. */
function openFileSystemReader({ api }: MetricSources): () => Promise<readonly FileSystem[]> {
  let mounts: ReadonlyMap<string, Labels> | undefined
  return () => {
    mounts ??= findMounts(['/', api.dataDirectory])
    return Promise.all(
      [...mounts].map(async ([point, labels]) => ({ labels, stats: await statfs(point) })),
    )
  }
}

function findMounts(paths: readonly string[]): ReadonlyMap<string, Labels> {
  const mounts = paths.flatMap((path) => findHostMount(path) ?? [])
  return new Map(
    mounts.map(({ point, source, fileSystem }) => {
      // The source of a network file system may include credentials.
      const device = source.replace(/[^/]*@/, '')
      return [point, { device, fstype: fileSystem, mountpoint: point }]
    }),
  )
}

function fileSystemMetric(
  name: string,
  help: string,
  select: (stats: StatsFs) => number,
): Metric<readonly FileSystem[]> {
  return gauge(`${name}{device,fstype,mountpoint}`, help, (all) =>
    all.map(({ labels, stats }) => sample(labels, select(stats))),
  )
}

/** The file system metrics cover the file systems that hold `/` and the data directory. */
export const fileSystemMetrics = cachingCollector('filesystems', openFileSystemReader, [
  fileSystemMetric(
    'node_filesystem_size_bytes',
    'Size of the file system.',
    ({ blocks, bsize }) => blocks * bsize,
  ),
  fileSystemMetric(
    'node_filesystem_free_bytes',
    'Free space, including the reserve for root.',
    ({ bfree, bsize }) => bfree * bsize,
  ),
  fileSystemMetric(
    'node_filesystem_avail_bytes',
    'Free space for users other than root.',
    ({ bavail, bsize }) => bavail * bsize,
  ),
  fileSystemMetric('node_filesystem_files', 'Number of inodes.', ({ files }) => files),
  fileSystemMetric('node_filesystem_files_free', 'Free inodes.', ({ ffree }) => ffree),
])
