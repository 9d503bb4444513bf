/** The two ways to boot a test machine: as a container, or as a QEMU guest with its own disk. */
import { execFileSync } from 'node:child_process'
import { chmodSync, existsSync, globSync, mkdtempSync, readFileSync, rmdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'
import { QEMU_ENVIRONMENT, qemuCommand } from '../guest/qemu.ts'
import { runInside } from '../harness/hosts.ts'

/** The directory with the Debian root and the SSH key from `build-system.sh`. */
export const SYSTEM = process.env['SKEIN_FLEET_CACHE'] ?? '/var/tmp/skein-fleet'

const CGROUP_ROOT = '/sys/fs/cgroup'

export interface MachineSpec {
  readonly name: string
  readonly address: string
  /** The network namespace whose `eth0` has that address. */
  readonly namespace: string
  readonly directory: string
}

export interface Hardware extends Disposable {
  /** Runs the machine, as PID 1 of a new PID namespace. */
  readonly command: readonly string[]
  readonly environment: Readonly<Record<string, string>>
}

/** Boots in seconds, but shares the host's kernel and page cache, so it never loses a write. */
export function container({ name, namespace, directory }: MachineSpec): Hardware {
  // A namespace's name has a process ID, which is not unique among sandboxes.
  const cgroups = ownCgroups().map((parent) =>
    mkdtempSync(join(parent, `skein-test-${namespace}-`)),
  )
  for (const cgroup of cgroups) chmodSync(cgroup, 0o755)
  const script = join(import.meta.dirname, 'container.sh')
  return {
    command: ['unshare', '--mount', '--uts', '--ipc', 'sh', script, name, directory],
    environment: { PATH: SYSTEM_PATH, SYSTEM: join(SYSTEM, 'root'), CGROUPS: cgroups.join(' ') },
    [Symbol.dispose]: () => {
      const all = globSync(cgroups.map((cgroup) => `${cgroup}/**/cgroup.procs`))
      const paths = all.map((path) => dirname(path))
      for (const path of paths.toSorted((a, b) => b.length - a.length)) rmdirSync(path)
    },
  }
}

/** Returns this process's cgroup in each hierarchy, except cpuset, whose groups start empty. */
function ownCgroups(): string[] {
  const isUnified = existsSync(`${CGROUP_ROOT}/cgroup.procs`)
  const lines = readFileSync('/proc/self/cgroup', 'utf8').trim().split('\n')
  const paths = lines.flatMap((line) => {
    const [, controllers = '', path = ''] = line.split(':')
    const hierarchy = isUnified ? '' : controllers.replace('name=', '') || 'unified'
    return controllers === 'cpuset' ? [] : [join(CGROUP_ROOT, hierarchy, path)]
  })
  return paths.filter((path) => existsSync(path))
}

const DISK_ROOT = {
  script: join(import.meta.dirname, 'disk-init.sh'),
  modules: [
    'virtio_pci',
    'virtio_blk',
    'virtio_net',
    '9pnet_virtio',
    '9p',
    'crc32c_generic',
    'ext4',
  ],
}

/** With fixed addresses, QEMU can reuse the code that it translated for an earlier process. */
const PARAMETERS = 'norandmaps init_on_alloc=0'

/** Has its own kernel, with IPVS and cgroup v2. A power cut loses what it has not synced. */
export async function guest({
  name,
  address,
  namespace,
  directory,
}: MachineSpec): Promise<Hardware> {
  const disk = join(directory, 'disk')
  const environment = { PATH: SYSTEM_PATH }
  execFileSync('mke2fs', ['-q', '-t', 'ext4', '-d', join(SYSTEM, 'root'), disk, '4G'], {
    env: environment,
  })
  // The guest takes over the namespace's address.
  const steps = [
    'address flush dev eth0',
    'tuntap add tap0 mode tap',
    'link add br0 up type bridge',
    'link set eth0 master br0',
    'link set tap0 master br0 up',
  ]
  for (const step of steps) runInside(namespace, 'ip', ...step.split(' '))
  const hostNumber = Number(address.split('.').at(-1)).toString(16).padStart(2, '0')
  return {
    command: [
      ...(await qemuCommand(DISK_ROOT, `${PARAMETERS} name=${name} address=${address}`)),
      ...['-m', '1536', '-serial', 'stdio'],
      ...['-drive', `file=${disk},format=raw,if=virtio,cache=unsafe`],
      ...['-netdev', 'tap,id=net,ifname=tap0,script=no,downscript=no'],
      ...['-device', `virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:${hostNumber}`],
    ],
    environment: QEMU_ENVIRONMENT,
    [Symbol.dispose]: () => {},
  }
}
