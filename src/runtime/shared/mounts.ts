/** Builds a container's mounts: the kernel's file systems and the mounts in the task's spec. */
import { existsSync, statSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { isAbsolute, resolve } from 'node:path'
import { invalidArgument, type SwarmError } from '../../base/errors.ts'
import { isApiSocket, mountOptionProblem, tmpfsOptions } from '../../store/specs/mount-options.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import { isKernelAtLeast } from '../../host/kernel-version.ts'
import { isAtOrBelow } from '../../host/mount-table.ts'
import type { CgroupInfo } from '../oci/cgroup-info.ts'
import { labelMount, type MountLabels } from './mount-labels.ts'
import { bindPropagation } from './propagation.ts'
import { subpathOf, ensureVolumeDirectory, type VolumeContext } from './volumes.ts'
import { anchoredPathOf, archiveOf, deployedSubpathOf } from '../../store/specs/compose-mounts.ts'
import type { TaskPlan } from '../task-plan.ts'
import { withHostOwner, type Owner } from './id-mapping.ts'

/** The host resources that a task's mounts are resolved against. */
export interface MountContext extends VolumeContext {
  /**
   * Waits until this node's API is listening, and returns the path of its socket. On hosts without
   * Docker, that socket is mounted in place of Docker's.
   */
  readonly apiSocket?: (() => Promise<string>) | undefined
  /** The path of that socket, for callers that must not wait. */
  readonly socketPath?: string | undefined
  /** Undefined on hosts without SELinux. */
  readonly labels?: MountLabels | undefined
  /** The mounts that `skein deploy` adds need the task's secrets and its user. */
  readonly plan?: Pick<TaskPlan, 'files' | 'idMapping'>
  readonly lookUpUser?: () => Promise<Owner>
}

/** A mount in OCI form. */
export interface OciMount {
  readonly destination: string
  readonly type: string
  readonly source: string
  readonly options: readonly string[]
}

/** A mount that a task's spec requests. */
export interface TaskMount extends OciMount {
  /** Only this directory inside the volume at `source` is mounted; see `openSubpath`. */
  readonly subpath?: string
  /** Whether `subpath` may also be a regular file. */
  readonly allowsFile?: boolean
}

/** World-writable with the sticky bit, like /tmp. */
const TMPFS_MODE_DEFAULT = 0o1777

/** Returns the file systems that every container has. */
export function systemMounts(cgroups: CgroupInfo): OciMount[] {
  const secureOptions = ['nosuid', 'noexec', 'nodev']
  const cgroup: OciMount[] =
    cgroups.mode === 'none'
      ? []
      : [
          {
            destination: '/sys/fs/cgroup',
            type: 'cgroup',
            source: 'cgroup',
            options: [...secureOptions, 'ro'],
          },
        ]
  return [
    { destination: '/proc', type: 'proc', source: 'proc', options: secureOptions },
    {
      destination: '/dev',
      type: 'tmpfs',
      source: 'tmpfs',
      options: ['nosuid', 'strictatime', 'mode=755', 'size=65536k'],
    },
    {
      destination: '/dev/pts',
      type: 'devpts',
      source: 'devpts',
      options: ['nosuid', 'noexec', 'newinstance', 'ptmxmode=0666', 'mode=0620', 'gid=5'],
    },
    {
      destination: '/dev/shm',
      type: 'tmpfs',
      source: 'shm',
      options: [...secureOptions, 'mode=1777', 'size=65536k'],
    },
    { destination: '/dev/mqueue', type: 'mqueue', source: 'mqueue', options: secureOptions },
    { destination: '/sys', type: 'sysfs', source: 'sysfs', options: [...secureOptions, 'ro'] },
    ...cgroup,
  ]
}

/**
 * Converts the spec's mounts to OCI form, creating volume directories as needed.
 * @throws INVALID_ARGUMENT
 */
export async function resolveSpecMounts(
  mounts: readonly MountSpec[],
  context: MountContext,
): Promise<TaskMount[]> {
  const mounted = mounts.filter((mount) => anchoredPathOf(mount) === undefined)
  if (mounted.length < mounts.length) {
    const { createHostDirectories } = await import('./host-directories.ts')
    const user = await ownerOfNewFiles(context)
    const owner = user && withHostOwner(user, context.plan?.idMapping)
    await createHostDirectories(mounts, context.volumesDirectory, owner)
  }
  const translated: TaskMount[] = []
  for (const mount of mounted) translated.push(await resolveSpecMount(mount, context))
  return translated
}

async function ownerOfNewFiles({ lookUpUser }: MountContext): Promise<Owner | undefined> {
  return process.geteuid?.() === 0 ? await lookUpUser?.() : undefined
}

/**
 * Drops the system mounts that the task replaces. A task that mounts its own /dev gets nothing
 * below it: with a shared bind, those mounts would cover the host's /dev/pts and /dev/shm.
 */
export function withoutReplaced(system: readonly OciMount[], own: readonly OciMount[]): OciMount[] {
  const replaced = new Set(own.map(({ destination }) => destination))
  return system.filter(({ destination: path }) => {
    return !replaced.has(path) && !(replaced.has('/dev') && isAtOrBelow(path, '/dev'))
  })
}

/** Sorts mounts by depth, so that no mount hides another. */
export function sortMounts<Mount extends OciMount>(mounts: readonly Mount[]): Mount[] {
  const depth = ({ destination }: OciMount): number => destination.split('/').length
  return mounts.toSorted((a, b) => depth(a) - depth(b))
}

async function resolveSpecMount(mount: MountSpec, context: MountContext): Promise<TaskMount> {
  // Normalise the path, so that a trailing slash does not make it look like a different path.
  const destination = resolve('/', mount.Target)
  if (!isAbsolute(mount.Target) || destination === '/') {
    throw invalidMount(mount, `invalid mount target "${mount.Target}"`)
  }
  const problem = mountOptionProblem(mount)
  if (problem !== undefined) throw invalidMount(mount, problem)
  if (mount.Type === 'tmpfs') return tmpfsMount(mount, destination)
  const locate = mount.Type === 'bind' ? resolveBindSource : ensureVolumeDirectory
  const source = await locate(mount, context)
  if (archiveOf(mount) !== undefined) {
    const { partsOf, prepareDeployedFiles } = await import('./deployed-files.ts')
    const parts = partsOf(mount, context.plan?.files)
    await prepareDeployedFiles(mount, source, { parts, user: await ownerOfNewFiles(context) })
  }
  const { labels } = context
  if (labels !== undefined) await labelMount(mount, source, { ...context, labels })
  if (mount.Type === 'bind') {
    const propagation = bindPropagation(mount, { ...context, source })
    return bindMount(mount, { source, destination }, propagation)
  }
  const volumeMount = bindMount(mount, { source, destination }, 'rprivate')
  const deployed = deployedSubpathOf(mount)
  if (deployed !== undefined) {
    const options = volumeMount.options.filter((option) => option !== 'rro')
    return { ...volumeMount, options, subpath: deployed, allowsFile: true }
  }
  const subpath = subpathOf(mount)
  return subpath === undefined ? volumeMount : { ...volumeMount, subpath }
}

function bindMount(
  mount: MountSpec,
  { source, destination }: Pick<OciMount, 'source' | 'destination'>,
  propagation: string,
): OciMount {
  const depth = mount.BindOptions?.NonRecursive === true ? 'bind' : 'rbind'
  const access = mount.ReadOnly === true ? readOnly(mount, source) : ['rw']
  return { destination, type: 'bind', source, options: [depth, ...access, propagation] }
}

/**
 * Returns the options for a read-only bind mount. Submounts are read-only too; for old kernels and
 * runtimes, see `oci/submounts.ts`. crun rejects `rro` for a file, which has no submounts.
 */
function readOnly(mount: MountSpec, source: string): readonly string[] {
  const { ReadOnlyNonRecursive: isShallow, ReadOnlyForceRecursive: isForced } =
    mount.BindOptions ?? {}
  if (isForced === true && !isKernelAtLeast(5, 12)) {
    throw invalidMount(mount, 'recursive read-only mounts require Linux 5.12 or later')
  }
  return isShallow !== true && statSync(source).isDirectory() ? ['ro', 'rro'] : ['ro']
}

async function resolveBindSource(mount: MountSpec, { apiSocket }: MountContext): Promise<string> {
  const source = mount.Source ?? ''
  if (!isAbsolute(source)) throw invalidMount(mount, 'mount path must be absolute')
  if (existsSync(source)) return source
  if (apiSocket !== undefined && isApiSocket(source)) return apiSocket()
  if (mount.BindOptions?.CreateMountpoint !== true) {
    throw invalidMount(mount, `bind source path does not exist: ${source}`)
  }
  await mkdir(source, { recursive: true })
  return source
}

function tmpfsMount(mount: MountSpec, destination: string): OciMount {
  const size = mount.TmpfsOptions?.SizeBytes ?? 0
  const mode = mount.TmpfsOptions?.Mode ?? TMPFS_MODE_DEFAULT
  const options = [
    'nosuid',
    'nodev',
    'noexec',
    `mode=${mode.toString(8)}`,
    ...(size > 0 ? [`size=${size}`] : []),
    ...tmpfsOptions(mount),
    ...(mount.ReadOnly === true ? ['ro'] : []),
  ]
  // The last value of each setting wins. crun cannot be left to apply that rule: it keeps `noexec`
  // even if `exec` follows.
  const settings = new Map(options.map((option) => [settingName(option), option]))
  return { destination, type: 'tmpfs', source: 'tmpfs', options: [...settings.values()] }
}

/** Returns the same name for options that override each other, such as `exec` and `noexec`. */
function settingName(option: string): string {
  if (option === 'ro') return 'rw'
  return option === 'async' ? 'sync' : option.replace(/^no|=.*/g, '')
}

function invalidMount(mount: MountSpec, reason: string): SwarmError {
  return invalidArgument(`invalid mount config for type "${mount.Type}": ${reason}`)
}
