/**
 * The programs that Skein uses on a node. This table drives `skein doctor`, `daemon --install`,
 * `machine add`, the Debian package, the programs that the executable carries, and
 * `docs/reference/host-requirements.md`.
 */
import { NFT_PROGRAM } from '../run-nft.ts'

export type PackageManager = 'apt' | 'dnf' | 'zypper'

/** Releases that Skein accepts, but with which something goes wrong. */
interface KnownBug {
  readonly fixedIn: string
  readonly effect: string
  /** A distribution that has backported the fix, and the mark in the versions of its package. */
  readonly backport?: { readonly distribution: string; readonly versionMark: string }
}

export interface HostProgram {
  readonly name: string
  /** Completes "needed for …". */
  readonly purpose: string
  /**
   * `machine add` must install what is `required`, and tries to install what is `recommended`.
   * `containers` is required, except on a node that runs tasks as plain processes.
   */
  readonly need: 'required' | 'containers' | 'recommended' | 'optional'
  /** Commands or absolute paths, of which one must exist. Empty if there is nothing to look for. */
  readonly files: readonly string[]
  /** A program that can take its place. */
  readonly substitute?: HostProgram
  /** It is needed only on hosts that have this path. */
  readonly onlyIf?: string
  /** A package manager is absent if its distributions need no package for this. */
  readonly packages: Readonly<Partial<Record<PackageManager, string>>>
  /** Overrides the field of the Debian package that follows from `need`. */
  readonly debianField?: 'Recommends'
  /** The oldest release that is known to work. */
  readonly minimum?: string
  readonly bug?: KnownBug
  /** The argument that prints its version, if that is not `--version`. */
  readonly versionArgument?: string
  /** The commands of its Debian package that the single executable carries. */
  readonly carried?: readonly string[]
  /** Other files of that package that are carried, under the same relative paths. */
  readonly carriedData?: readonly string[]
}

/** The set of features for which the containers' AppArmor profile is written. */
export const APPARMOR_ABI_FILE = 'etc/apparmor.d/abi/3.0'

function everywhere(name: string): HostProgram['packages'] {
  return { apt: name, dnf: name, zypper: name }
}

const runc: HostProgram = {
  name: 'runc',
  purpose: 'containers, if crun is missing',
  need: 'optional',
  files: ['runc'],
  packages: everywhere('runc'),
  minimum: '1.1',
}

export const PROGRAMS = {
  crun: {
    name: 'crun',
    purpose: 'containers',
    need: 'containers',
    files: ['crun'],
    substitute: runc,
    packages: everywhere('crun'),
    minimum: '0.17',
    carried: ['crun'],
  },
  conmon: {
    name: 'conmon',
    purpose: 'the logs, terminals and exit codes of containers',
    need: 'containers',
    files: ['conmon'],
    packages: everywhere('conmon'),
    minimum: '2.0.25',
    carried: ['conmon'],
    bug: {
      fixedIn: '2.0.26',
      effect: 'it drops slow clients, so attaching to a container needs Linux 5.6 or later',
      backport: { distribution: 'Debian 11', versionMark: '+deb11u' },
    },
  },
  iproute2: {
    name: 'iproute2',
    purpose: 'container networks',
    need: 'required',
    files: ['ip'],
    packages: { ...everywhere('iproute2'), dnf: 'iproute' },
    carried: ['ip'],
  },
  nftables: {
    name: 'nftables',
    purpose: 'container networks and published ports',
    need: 'required',
    files: [NFT_PROGRAM],
    packages: everywhere('nftables'),
    carried: [NFT_PROGRAM],
    bug: {
      fixedIn: '1.0.3',
      effect: 'it rejects the rules of the nftables balancer, so the kernel must have IPVS',
    },
  },
  mount: {
    name: 'mount',
    purpose: 'image layers and volumes',
    need: 'required',
    files: ['mount'],
    packages: { ...everywhere('util-linux'), apt: 'mount' },
    carried: ['mount', 'umount'],
  },
  utilLinux: {
    name: 'util-linux',
    purpose: 'entering and creating namespaces',
    need: 'required',
    files: ['nsenter'],
    packages: everywhere('util-linux'),
    carried: ['nsenter', 'unshare', 'setsid', 'setpriv'],
  },
  groupadd: {
    name: 'groupadd',
    purpose: 'creating the groups that may use the daemon',
    need: 'required',
    files: ['groupadd'],
    packages: { apt: 'passwd', dnf: 'shadow-utils', zypper: 'shadow' },
    carried: ['groupadd', 'groupdel'],
  },
  gzip: {
    name: 'gzip',
    purpose: 'compressing the uploads of skein machine',
    need: 'optional',
    files: ['gzip'],
    packages: everywhere('gzip'),
  },
  init: {
    name: 'catatonit, tini or docker-init',
    purpose: '--init, in place of the built-in init',
    need: 'optional',
    files: [
      'tini-static',
      'docker-init',
      'catatonit',
      '/usr/libexec/docker/docker-init',
      '/usr/local/libexec/docker/docker-init',
      '/usr/libexec/catatonit/catatonit',
      '/usr/libexec/podman/catatonit',
    ],
    packages: everywhere('catatonit'),
  },
  containerSelinux: {
    name: 'container-selinux',
    purpose: 'confining containers on hosts with SELinux',
    need: 'recommended',
    files: ['/usr/share/selinux/packages/container.pp.bz2'],
    onlyIf: '/sys/fs/selinux/enforce',
    packages: { dnf: 'container-selinux', zypper: 'container-selinux' },
  },
  apparmor: {
    name: 'apparmor_parser',
    purpose: 'confining containers on hosts with AppArmor',
    // Its package also confines the host's other programs, so `machine add` does not install it.
    need: 'optional',
    files: ['apparmor_parser'],
    packages: { apt: 'apparmor', zypper: 'apparmor-parser' },
    debianField: 'Recommends',
    carried: ['apparmor_parser'],
    carriedData: [APPARMOR_ABI_FILE],
  },
  runc,
  containerd: {
    name: 'containerd',
    purpose: 'the containerd runtime',
    need: 'optional',
    files: ['containerd'],
    packages: everywhere('containerd'),
    minimum: '1.6',
  },
  buildah: {
    name: 'Buildah',
    purpose: 'building images',
    need: 'optional',
    files: ['buildah'],
    packages: everywhere('buildah'),
    minimum: '1.28',
  },
  restic: {
    name: 'restic',
    purpose: 'scheduled backups',
    need: 'optional',
    files: ['restic'],
    packages: everywhere('restic'),
    minimum: '0.14',
    versionArgument: 'version',
    carried: ['restic'],
  },
  ssh: {
    name: 'ssh',
    purpose: 'scheduled backups over SFTP',
    need: 'optional',
    files: ['ssh'],
    packages: { ...everywhere('openssh-clients'), apt: 'openssh-client' },
  },
  keepalived: {
    name: 'keepalived',
    purpose: 'floating addresses',
    need: 'optional',
    files: ['keepalived'],
    packages: everywhere('keepalived'),
    minimum: '2.2',
    carried: ['keepalived'],
  },
  busybox: {
    name: 'BusyBox',
    purpose: 'the default image of skein debug',
    need: 'optional',
    files: ['busybox'],
    packages: everywhere('busybox'),
    debianField: 'Recommends',
    carried: ['busybox'],
  },
  qemu: {
    name: 'QEMU',
    purpose: 'build steps for other architectures',
    need: 'optional',
    files: [],
    packages: { ...everywhere('qemu-user-static'), zypper: 'qemu-linux-user' },
  },
  libbpf: {
    name: 'libbpf',
    purpose: 'skein trace',
    need: 'optional',
    files: [],
    packages: { ...everywhere('libbpf1'), dnf: 'libbpf' },
    minimum: '1.0',
  },
  tpm: {
    name: 'tpm2-tools',
    purpose: 'unlocking a manager with a TPM',
    need: 'optional',
    files: ['tpm2_unseal'],
    packages: { ...everywhere('tpm2-tools'), zypper: 'tpm2.0-tools' },
    minimum: '5.4',
  },
} as const satisfies Readonly<Record<string, HostProgram>>

export const ALL_PROGRAMS: readonly HostProgram[] = Object.values(PROGRAMS)

/** The programs that a daemon needs in order to run containers. Only `--install` adds groups. */
export const NODE_PROGRAMS: readonly HostProgram[] = ALL_PROGRAMS.filter(
  (program) => ['containers', 'required'].includes(program.need) && program !== PROGRAMS.groupadd,
)

/** The command by which each package manager is recognised, in order of preference. */
export const PACKAGE_MANAGERS: readonly (readonly [PackageManager, string])[] = [
  ['apt', 'apt-get'],
  ['dnf', 'dnf'],
  ['zypper', 'zypper'],
]

/** Tests whether a host has a command or an absolute path. */
export type HasFile = (file: string) => boolean

export function packageManagerOf(has: HasFile): PackageManager | undefined {
  return PACKAGE_MANAGERS.find(([, command]) => has(command))?.[0]
}

/** Returns the programs with one of `needs` that a host should have, but lacks. */
export function missingPrograms(
  has: HasFile,
  ...needs: readonly HostProgram['need'][]
): HostProgram[] {
  const manager = packageManagerOf(has) ?? 'apt'
  return ALL_PROGRAMS.filter(({ need, files, substitute, onlyIf, packages }) => {
    const applies = manager in packages && (onlyIf === undefined || has(onlyIf))
    return applies && needs.includes(need) && ![...files, ...(substitute?.files ?? [])].some(has)
  })
}

/** Uses Debian's names if the package manager is unknown. */
export function packageNames(
  programs: readonly HostProgram[],
  manager: PackageManager = 'apt',
): string[] {
  return [...new Set(programs.flatMap(({ packages }) => packages[manager] ?? []))]
}
