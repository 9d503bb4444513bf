/**
 * Turns a finished bundle into one that runs in a user namespace. Everything before this step, such
 * as populating volumes, uses the container's own IDs. The idmapped mounts are made here because
 * crun 1.8 and runc 1.1 cannot make them.
 */
import { existsSync, closeSync } from 'node:fs'
import { mkdir, rmdir, chown, stat, writeFile } from 'node:fs/promises'
import { join, relative, dirname, resolve } from 'node:path'
import { errorText, isSwarmError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { MOUNT_OPTIONS_BYTES_MAX, type Mounter } from '../../host/mount.ts'
import { makeNode } from '../../host/system-calls.ts'
import { OPT_OUT_ADVICE } from '../../store/specs/user-namespace.ts'
import type { TaskPlan } from '../executor.ts'
import { buildOciSpec, type OciSpec, type SpecInputs } from '../oci/spec.ts'
import { ROOT, idCount, withHostOwner, type IdMapping } from '../shared/id-mapping.ts'
import { withImageVolumes } from '../../store/specs/mount-options.ts'
import type { OciMount } from '../shared/mounts.ts'
import { privateNullPath } from '../shared/private-null.ts'
import { openMountNamespace, pinCommonOwner } from './namespaces.ts'
import { stageDevices } from './staged-devices.ts'
import { Staging } from './staging.ts'
import { labelOption, lowerDirectories, overlayOptions } from '../oci/overlay.ts'
import { bindMount } from './kernel-calls.ts'

interface RemapContext {
  readonly mounter: Mounter
  readonly staging: Staging
  /** Descriptor of the user namespace for idmapped mounts. */
  readonly idmap: number
  /** SELinux label for all files in the root. */
  readonly label: string | undefined
}

const PING_GROUPS = 'net.ipv4.ping_group_range'

const NULL_DEVICE = { type: 'characterDevice', major: 1, minor: 3 } as const

interface BundleContext extends RemapContext {
  readonly mapping: IdMapping
}

/**
 * Remaps the task's root and mounts, and returns its configuration.
 * @throws INVALID_ARGUMENT, UNAVAILABLE, RUNTIME_FAILED
 */
export async function buildRemappedSpec(
  inputs: SpecInputs,
  mapping: IdMapping,
  mounter: Mounter,
): Promise<OciSpec> {
  const { plan, user, devices } = inputs
  // The runtime would only report "invalid argument" for an ID that the namespace lacks.
  for (const gid of user.additionalGids) withHostOwner({ uid: user.uid, gid }, mapping)
  for (const terminal of devices.mounts ?? []) await assertAccessible(terminal, user, mapping)
  const staging = new Staging(plan.directory)
  await staging.create(mounter)
  makeNode(Buffer.from(privateNullPath(plan.directory)), 0o600, NULL_DEVICE)
  const namespace = await userNamespaceEntry(inputs, staging)

  using resources = new DisposableStack()
  const idmap = resources.adopt(await openMountNamespace(mapping), closeSync)
  const context = { mounter, staging, idmap, mapping, label: inputs.labels?.files }
  await remapRoot(plan, context)
  const rootPath = await staging.bind({ source: join(plan.directory, 'rootfs') })
  const mounts: OciMount[] = []
  for (const mount of inputs.mounts) mounts.push(await stageMount(mount, plan, context))
  mounts.push(...(await stageDevices(devices, staging, mapping)))
  await staging.open(withHostOwner(ROOT, mapping).gid)

  const spec = buildOciSpec({ ...inputs, rootPath, mounts, devices: { ...devices, nodes: [] } })
  // The casts are safe because `buildOciSpec` always sets both sections.
  const namespaces = [namespace, ...(spec.linux['namespaces'] as readonly object[])]
  const sysctl = { ...(spec.linux['sysctl'] as Readonly<Record<string, string>>) }
  // The default range ends at a group that the namespace lacks, which the kernel rejects.
  if (PING_GROUPS in sysctl && plan.task.spec.ContainerSpec.Sysctls?.[PING_GROUPS] === undefined) {
    sysctl[PING_GROUPS] = `0 ${idCount(mapping.gids) - 1}`
  }
  const { uids: uidMappings, gids: gidMappings } = mapping
  return { ...spec, linux: { ...spec.linux, namespaces, sysctl, uidMappings, gidMappings } }
}

/** A task runs in the user namespace that owns the namespaces that it joins, if it joins any. */
async function userNamespaceEntry(
  { plan, networkNamespace }: SpecInputs,
  staging: Staging,
): Promise<object> {
  const { pid, ipc } = plan.namespaces ?? {}
  const joined = [networkNamespace, pid, ipc].filter((path) => path !== undefined)
  if (joined.length === 0) return { type: 'user' }
  const path = staging.nextPath()
  await writeFile(path, '')
  if (pinCommonOwner(joined, path)) return { type: 'user', path }
  throw invalidArgument(
    'a remapped container can share namespaces with only one container, which must be remapped ' +
      'too; add --network container:NAME to --pid or --ipc, or use --userns=host',
  )
}

/** Volumes are idmapped. Other binds show the host's owners, so they grant no access of root's. */
async function stageMount(
  mount: OciMount,
  plan: TaskPlan,
  { staging, idmap, mapping }: BundleContext,
): Promise<OciMount> {
  const { type, source, destination, options } = mount
  if (type !== 'bind') return mount
  const requested = withImageVolumes(
    plan.task.spec.ContainerSpec.Mounts ?? [],
    plan.image.config.volumes,
  ).filter(({ Target: target }) => resolve('/', target) === destination)
  // /etc/hosts and the files next to it belong to the container's root.
  if (requested.length === 0 && dirname(source) === plan.directory) {
    const { uid, gid } = withHostOwner(ROOT, mapping)
    await chown(source, uid, gid)
  }
  const isVolume = requested.length > 0 && requested.every(({ Type }) => Type === 'volume')
  try {
    const staged = await staging.bind({
      source,
      isRecursive: options.includes('rbind'),
      isSlave: options.some((option) => option.endsWith('slave')),
      idmap: isVolume ? idmap : undefined,
    })
    return { ...mount, source: staged }
  } catch (error) {
    if (!isSwarmError(error, 'UNAVAILABLE')) throw error
    const advice = `mount it on the node and use a bind mount, or ${OPT_OUT_ADVICE}`
    throw new SwarmError(
      'UNAVAILABLE',
      `volume at ${destination}: ${errorText(error)}; ${advice}`,
      { cause: error },
    )
  }
}

/** A pseudo-terminal can be neither copied nor idmapped, so the host's permissions apply to it. */
async function assertAccessible(
  { source }: OciMount,
  user: SpecInputs['user'],
  mapping: IdMapping,
): Promise<void> {
  const stats = await stat(source)
  const { uid, gid } = withHostOwner(user, mapping)
  const groups = [
    gid,
    ...user.additionalGids.map((id) => withHostOwner({ ...ROOT, gid: id }, mapping).gid),
  ]
  if (stats.uid === uid || groups.includes(stats.gid) || (stats.mode & 0o006) !== 0) return
  const reason = 'a remapped container may not open this pseudo-terminal'
  const advice = `run "chown ${uid} ${source}" on the node, or ${OPT_OUT_ADVICE}`
  throw invalidArgument(`device ${source}: ${reason}; ${advice}`)
}

/**
 * Mounts a container's root again with shifted owners. The layers and the upper directory are both
 * idmapped, so all files keep the container's own IDs on disk. Layers thus stay shared, and a
 * stopped container's files do not depend on the mapping.
 *
 * Replaces the task's `rootfs`, which must not be in use. @throws UNAVAILABLE, RUNTIME_FAILED
 */
async function remapRoot(plan: TaskPlan, context: RemapContext): Promise<void> {
  const { mounter, staging, idmap, label } = context
  const target = join(plan.directory, 'rootfs')
  // Without an upper directory, the root is a copy of the image.
  if (!existsSync(join(plan.directory, 'upper')))
    return bindMount({ source: target, target, idmap })

  const layers: string[] = []
  for (const source of lowerDirectories(plan)) layers.push(await staging.bind({ source, idmap }))
  const directory = await staging.bind({ source: plan.directory, idmap })
  await mounter.unmount(target)
  // Removing the mount point also detaches the old overlay from other mount namespaces.
  await rmdir(target)
  await mkdir(target, { mode: 0o755 })

  const request = { source: 'overlay', target, type: 'overlay' }
  const options = overlayOptions(layers, directory) + labelOption(label)
  if (Buffer.byteLength(options) <= MOUNT_OPTIONS_BYTES_MAX) {
    await mounter.mount({ ...request, options })
  } else {
    const shorten = (path: string): string => relative(staging.path, path)
    const short = overlayOptions(layers.map(shorten), shorten(directory)) + labelOption(label)
    await mounter.mount({ ...request, options: short, cwd: staging.path })
  }
  // The overlay has its own copies of these mounts.
  for (const path of [...layers, directory]) await mounter.unmount(path)
}
