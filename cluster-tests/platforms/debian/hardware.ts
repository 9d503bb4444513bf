/** The kernels that a Debian guest can boot, and the commands that start them. */
import { execFile } from 'node:child_process'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { qemuProgram, shareArguments } from '../../guest/qemu.ts'
import { packRamDisk } from '../../guest/ram-disk.ts'
import type { Port } from './network.ts'

/**
 * - `uml`: Debian testing's User Mode Linux. It is fast, but has no nftables for IP.
 * - `built-uml`: the same with the options in `uml.config`. The first use compiles it.
 * - `stock`: Debian 13's kernel in QEMU, which is four times slower without KVM.
 */
export const KERNELS = ['uml', 'built-uml', 'stock'] as const
export type Kernel = (typeof KERNELS)[number]

/** The Debian suite under test. `trixie` is Debian 13, and `forky` is Debian testing. */
export const SUITE = process.env['SKEIN_TEST_SUITE'] ?? 'trixie'

interface Hardware {
  readonly kernel: Kernel
  readonly parameters: readonly string[]
  readonly memoryMib: number
  readonly port: Port
  /** Contains `disk` and `share`. */
  readonly directory: string
}

/** User Mode Linux panics when Node uses io_uring. Its seccomp mode is faster than ptrace. */
export const UML_PARAMETERS = ['seccomp=on', 'sysctl.kernel.io_uring_disabled=2']
const QEMU_PARAMETERS = [
  'console=ttyS0 panic=-1 mitigations=off tsc=reliable no_timer_check init_on_alloc=0',
  // With fixed addresses, QEMU can reuse the code that it translated for an earlier process.
  'norandmaps',
]
const QEMU_MODULES = ['virtio_pci', 'virtio_blk', '9pnet_virtio', '9p', 'crc32c_generic', 'ext4']

/** Runs `kernel.sh` or `disk.sh`, and returns the folder in which it keeps its result. */
export async function prepare(part: 'kernel' | 'disk', ...args: string[]): Promise<string> {
  const script = join(import.meta.dirname, `${part}.sh`)
  return (await promisify(execFile)('bash', [script, ...args])).stdout.trim()
}

/** Returns the command that runs the machine, with its console on standard output. */
export async function machineCommand(hardware: Hardware): Promise<string[]> {
  const { kernel, memoryMib, port, directory } = hardware
  const folder = await prepare('kernel', kernel)
  const base = join(folder, 'root/usr')
  const [release = ''] = readdirSync(join(base, 'lib/modules'))
  const modules = join(base, 'lib/modules', release)
  const [disk, share] = [join(directory, 'disk'), join(directory, 'share')]
  const ramDisk = join(directory, 'ram-disk')
  const script = join(import.meta.dirname, 'init.sh')
  const bootModules = kernel === 'stock' ? QEMU_MODULES : []
  writeFileSync(ramDisk, packRamDisk({ script, modules: bootModules }, { base, release }))
  const parameters = [
    ...['quiet', 'lsm=apparmor', 'net.ifnames=0', 'systemd.condition-needs-update=0'],
    // A guest on a busy host can be too slow for the default timeout.
    'systemd.default_timeout_start_sec=600',
    ...hardware.parameters,
  ]
  if (kernel !== 'stock') {
    return [
      ...[join(folder, 'linux'), `mem=${memoryMib}M`, `initrd=${ramDisk}`, `ubd0=${disk}`],
      ...['umid=guest', `uml_dir=${directory}/`, 'con=null', 'con0=null,fd:1', 'ssl=null'],
      `vec0:transport=tap,ifname=${port.tap},mac=${port.mac}`,
      ...[`skein_share=${share}`, `skein_modules=${modules}`, 'noreboot'],
      ...UML_PARAMETERS,
      ...parameters,
    ]
  }
  return [
    ...(await qemuProgram()),
    ...['-m', `${memoryMib}`, '-serial', 'stdio', '-kernel', join(folder, 'linux')],
    ...['-initrd', ramDisk, '-append', [...QEMU_PARAMETERS, ...parameters].join(' ')],
    ...['-drive', `file=${disk},format=raw,if=virtio,cache=unsafe`],
    ...['-netdev', `tap,id=net,ifname=${port.tap},script=no,downscript=no`],
    ...['-device', `virtio-net-pci,netdev=net,romfile=,mac=${port.mac}`],
    ...shareArguments('host', '/', ',readonly=on,multidevs=remap'),
    ...shareArguments('share', share),
    ...shareArguments('modules', modules, ',readonly=on'),
  ]
}
