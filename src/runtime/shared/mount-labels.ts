/**
 * Gives volumes, and bind mounts with the option `z` or `Z`, an SELinux label that the container
 * may use. As in Docker, this happens at every start, because files also arrive from copies,
 * backups and the host's administrator. Only files with another label are changed, so that a start
 * normally writes nothing.
 */
import { existsSync } from 'node:fs'
import { readdir, realpath } from 'node:fs/promises'
import { dirname, relative, resolve } from 'node:path'
import { invalidArgument } from '../../base/errors.ts'
import { findMount, isAtOrBelow, readMountTable, type MountEntry } from '../../host/mount-table.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'
import { relabelKey, type Relabelling } from '../../store/specs/relabel-options.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { correctLabels } from '../oci/security/selinux.ts'

/** The labels for the files that a container mounts. */
export interface MountLabels {
  /** Every container can use files with this label. */
  readonly shared: string
  readonly private: string
  readonly modes: Relabelling
}

/** The host would stop working if these were relabelled. Docker refuses much the same list. */
const SYSTEM_PATHS: ReadonlySet<string> = new Set(
  (
    '/ /dev /etc /etc/passwd /etc/pki /etc/shadow /etc/ssh /home /media /mnt /opt /proc /root ' +
    '/run /srv /sys /tmp /usr /usr/local /usr/share /var /var/lib /var/log /var/tmp'
  ).split(' '),
)

/** Nothing at or below these directories is relabelled. /run/skein holds containers' secrets. */
const SYSTEM_TREES =
  '/bin /boot /etc/systemd /lib /lib64 /run/skein /sbin /usr/bin /usr/lib /usr/lib64 /usr/sbin'.split(
    ' ',
  )

/** The labels on a file server belong to the server, even if the protocol can change them. */
const NETWORK_FILE_SYSTEM = /^(?:nfs4?|cifs|smb3)$/

interface LabelContext {
  readonly labels: MountLabels
  readonly volumesDirectory: string
  /** The API socket, which keeps its label. */
  readonly socketPath?: string | undefined
}

/**
 * Labels the files of a bind mount or a volume, which are at `source` on the host.
 * @throws INVALID_ARGUMENT if they belong to the system or to Skein, RUNTIME_FAILED
 */
export async function labelMount(
  { Type: type, Source: name = '', Target: target }: MountSpec,
  source: string,
  { labels, volumesDirectory, socketPath }: LabelContext,
): Promise<void> {
  const mode = labels.modes[relabelKey(target)]
  if (type === 'bind' && mode === undefined) return
  const [path, table] = await Promise.all([realpath(source), readMountTable()])
  const sockets = socketPath === undefined ? [] : await namesOf(socketPath)
  if (sockets.includes(path)) return
  const origins = bindOrigins(table, path)
  const isAnonymous = type === 'volume' && name === ''
  if (mode !== undefined && !isAnonymous) {
    // Subpaths of volumes are mounted below the volumes directory too.
    const outside = origins.filter((origin) => !isAtOrBelow(dirname(origin), volumesDirectory))
    await assertNotProtected([resolve(source), path, ...outside], volumesDirectory)
  }
  const mount = findMount(table, path)
  if (mount === undefined || !canLabel(mount)) return
  // A volume with the option `bind` holds the host's own files, like a bind mount.
  if (mode === undefined && origins.length > 0 && (await readdir(path)).length > 0) return
  const skipped = table
    .filter((entry) => entry.point !== path && isAtOrBelow(entry.point, path) && !canLabel(entry))
    .map(({ point }) => point)
  await correctLabels(mode === 'Z' ? labels.private : labels.shared, path, [...skipped, ...sockets])
}

/** Returns the absolute path and, if the file exists, its path without symbolic links. */
async function namesOf(path: string): Promise<string[]> {
  return existsSync(path) ? [resolve(path), await realpath(path)] : [resolve(path)]
}

async function assertNotProtected(
  paths: readonly string[],
  volumesDirectory: string,
): Promise<void> {
  const volumeRoots = await namesOf(volumesDirectory)
  const ownDirectories = [...volumeRoots, ...(await namesOf(dirname(volumesDirectory)))]
  const isInVolume = (path: string): boolean =>
    volumeRoots.some((root) => VOLUME_NAME.test(relative(root, path).split('/')[0] ?? ''))
  const isProtected = (path: string): boolean =>
    SYSTEM_PATHS.has(path) ||
    SYSTEM_TREES.some((tree) => isAtOrBelow(path, tree)) ||
    ownDirectories.some((own) => isAtOrBelow(path, own) || isAtOrBelow(own, path))
  const refused = paths.find((path) => isProtected(path) && !isInVolume(path))
  if (refused === undefined) return
  throw invalidArgument(
    `SELinux relabeling of ${refused} is not allowed, because the host depends on its labels; ` +
      'remove the option z or Z, and use the security option label=disable instead',
  )
}

/** The kernel lists `seclabel` for a file system in which each file has its own label. */
export function canLabel(mount: MountEntry): boolean {
  const { fileSystem } = mount
  const options = [...mount.options, ...mount.fileSystemOptions]
  const isWritable = !options.includes('ro')
  return isWritable && options.includes('seclabel') && !NETWORK_FILE_SYSTEM.test(fileSystem)
}

/** If `path` is the mount point of a bind mount, returns the other paths of its directory. */
export function bindOrigins(table: readonly MountEntry[], path: string): string[] {
  const mount = table.findLast(({ point }) => point === path)
  if (mount === undefined) return []
  return table
    .filter(({ point, device, root }) => {
      return point !== path && device === mount.device && isAtOrBelow(mount.root, root)
    })
    .map(({ point, root }) => resolve(`${point}/${mount.root.slice(root.length)}`))
}
