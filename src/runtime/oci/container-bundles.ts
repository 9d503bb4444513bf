/**
 * Builds and removes what any OCI runtime needs to run a task: its root file system, its files in
 * /etc, its mounts, its network namespace and `config.json`.
 */
import { mkdir } from 'node:fs/promises'
import { isAbsolute, join } from 'node:path'
import { writeJsonFile } from '../../base/json-file.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import type { SecurityCapability } from '../capabilities.ts'
import type { Confinement } from '../confinement.ts'
import type { TaskNetworks, TaskPlan, TaskSecurity } from '../executor.ts'
import { commandLine, CONTAINER_PATH_DEFAULT, mergeEnvironment } from '../shared/command-line.ts'
import { ID_MAPPING_FILE, networkNamespaceMaker } from '../shared/id-mapping.ts'
import { writeSensitiveFile, writeMemoryFiles } from '../shared/memory-files.ts'
import { withImageVolumes } from '../../store/specs/mount-options.ts'
import { resolveSpecMounts, withoutReplaced, type MountContext } from '../shared/mounts.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { resolveUser, type ContainerUser, readUserFiles } from '../shared/user.ts'
import { releaseBundle } from './bundle-release.ts'
import type { CgroupInfo } from './cgroup-info.ts'
import { writeCheckProcess } from './check-container.ts'
import { writeContainerFiles } from './container-files.ts'
import { MIRROR_FILE, resolveDevices } from './devices.ts'
import { runtimeJson, type HostLimits } from './host-limits.ts'
import { initMount } from './init.ts'
import { createRoot, type RootComponents } from './overlay.ts'
import type { SeccompFilter } from './security/seccomp.ts'
import { relabel, type SelinuxLabels } from './security/selinux.ts'
import { appArmorProfileOf, buildOciSpec, restrictedPathsOf } from './spec.ts'
import type { OciSpec, SpecInputs } from './spec.ts'
import { labelsOf, relabelModesOf, settingsOf } from './standalone-spec.ts'
import { SubpathMounts } from './subpath-mounts.ts'
import { type CleanUpComponents } from '../../host/clean-ups.ts'

/** The host's facilities, as detected by `probe.ts`. */
export interface BundleComponents extends CleanUpComponents {
  readonly roots: RootComponents
  readonly network: TaskNetworks
  readonly host: HostLimits
  readonly cgroups: CgroupInfo
  readonly seccomp: (capabilities: readonly string[]) => SeccompFilter
  readonly confinement: Confinement
}

export interface BundleOptions {
  readonly volumesDirectory: string
  /** This node's API socket; see `shared/mounts.ts`. */
  readonly apiSocket?: MountContext['apiSocket']
  readonly socketPath?: MountContext['socketPath']
  /** Default for `NoNewPrivileges`, which stops programs from gaining privileges through setuid. */
  readonly noNewPrivileges: boolean
}

/** The parts of the configuration that depend on the runtime. */
export type RuntimeSettings = Pick<SpecInputs, 'hasTerminal' | 'cgroupsPath'>

/** One instance serves all runtimes, because it serialises the first use of each volume. */
export class ContainerBundles implements SecurityCapability {
  readonly components: BundleComponents
  readonly #options: BundleOptions
  readonly #volumes = new SerialQueues()
  readonly #subpaths: SubpathMounts

  constructor(components: BundleComponents, options: BundleOptions) {
    this.components = components
    this.#options = options
    this.#subpaths = new SubpathMounts(components.roots.mounter, options.volumesDirectory)
  }

  /**
   * Mounts and connects everything that the container needs, and returns its configuration for
   * {@link write}. Call {@link release} afterwards, even if this throws.
   */
  async build(plan: TaskPlan, settings: RuntimeSettings, signal: AbortSignal): Promise<OciSpec> {
    await mkdir(new TaskFiles(plan.directory).exitDirectory)
    const { idMapping } = plan
    if (idMapping !== undefined)
      await writeJsonFile(join(plan.directory, ID_MAPPING_FILE), idMapping)
    const labels = this.#labels(plan)
    await createRoot(this.components.roots, { plan, label: labels?.files }, signal)
    const [inputs, networkNamespace] = await awaitBoth(
      this.#buildSpecInputs(plan, labels, settings),
      this.#attach(plan),
    )
    const { mirror } = inputs.devices
    if (mirror) await writeSensitiveFile(plan.directory, MIRROR_FILE, JSON.stringify(mirror))
    const complete = networkNamespace === undefined ? inputs : { ...inputs, networkNamespace }
    if (idMapping === undefined) return buildOciSpec(complete)
    const { buildRemappedSpec } = await import('../userns/remapped-bundle.ts')
    return buildRemappedSpec(complete, idMapping, this.components.roots.mounter)
  }

  /** Writes `config.json`, and the process of the health check. */
  async write(plan: TaskPlan, spec: OciSpec): Promise<void> {
    await writeSensitiveFile(plan.directory, 'config.json', runtimeJson(spec))
    if (plan.readiness?.type === 'check') {
      await writeCheckProcess(plan.directory, spec, plan.readiness.check)
    }
  }

  /** Undoes {@link build}, once `deleteContainer` has removed the runtime's own state. */
  release(directory: string, deleteContainer: () => Promise<void>): Promise<void> {
    const { network, roots, cleanUps } = this.components
    const components = { network, mounter: roots.mounter, subpaths: this.#subpaths, cleanUps }
    return releaseBundle(components, directory, deleteContainer)
  }

  get confinement(): Confinement {
    return this.components.confinement
  }

  securityOf(plan: Pick<TaskPlan, 'task' | 'local'>): TaskSecurity {
    const { confinement, host } = this.components
    return {
      appArmorProfile: appArmorProfileOf(plan, confinement.appArmorProfile),
      labels: this.#labels(plan),
      ...restrictedPathsOf(plan, host),
    }
  }

  #labels(plan: Pick<TaskPlan, 'task' | 'local'>): SelinuxLabels | undefined {
    const { labels } = this.components.confinement
    return labels && labelsOf(plan, labels)
  }

  #mountLabels(plan: TaskPlan): MountContext['labels'] {
    const { labels } = this.components.confinement
    const modes = relabelModesOf(plan)
    return labels && { shared: labels.files, private: labelsOf(plan, labels).files, modes }
  }

  async #attach(plan: TaskPlan): Promise<string | undefined> {
    if (plan.namespaces?.network !== undefined) return plan.namespaces.network
    if (plan.networking === undefined) return undefined
    const create = plan.idMapping && networkNamespaceMaker(plan.idMapping)
    return this.components.network.attach(plan.task.id, plan.networking, create)
  }

  async #buildSpecInputs(
    plan: TaskPlan,
    labels: SelinuxLabels | undefined,
    { hasTerminal, cgroupsPath }: RuntimeSettings,
  ): Promise<SpecInputs> {
    const container = plan.task.spec.ContainerSpec
    const config = plan.image.config
    const mountContext = {
      ...this.#options,
      plan,
      lookUpUser: () => lookUpUser(plan),
      queues: this.#volumes,
      taskDirectory: plan.directory,
      root: join(plan.directory, 'rootfs'),
      labels: this.#mountLabels(plan),
    }
    const [user, etcFiles, injected, requested] = await Promise.all([
      lookUpUser(plan),
      writeContainerFiles(plan),
      writeMemoryFiles(plan.directory, plan.files ?? []),
      resolveSpecMounts(withImageVolumes(container.Mounts ?? [], config.volumes), mountContext),
    ])
    const mounts = await this.#subpaths.pin(plan.task.id, requested, plan.namespaces?.ipc)
    if (labels !== undefined) {
      const sources = [...etcFiles, ...injected].map(({ source }) => source)
      await relabel(labels.files, sources)
    }
    const cwd = container.Dir || config.workingDirectory
    const usedDestinations = new Set([...mounts, ...injected].map((mount) => mount.destination))
    const { deviceEdits: edits } = plan
    const added = [...withoutReplaced(edits?.mounts ?? [], [...mounts, ...injected]), ...mounts]
    const devices = await resolveDevices(settingsOf(plan), { edits, user, mounts: added })
    const init = container.Init
      ? await initMount(plan.directory, labels?.files, plan.local?.isDebug)
      : undefined
    const command = commandLine(config, container)
    return {
      plan,
      argv: init === undefined ? command : [init.destination, '--', ...command],
      env: environmentOf(plan, user, hasTerminal),
      cwd: isAbsolute(cwd) ? cwd : `/${cwd}`,
      user,
      devices,
      rootPath: 'rootfs',
      mounts: [
        ...etcFiles.filter((mount) => !usedDestinations.has(mount.destination)),
        ...added,
        ...injected,
        ...(init === undefined ? [] : [init]),
      ],
      hasTerminal,
      noNewPrivileges: this.#options.noNewPrivileges,
      cgroupsPath,
      appArmorProfile: this.components.confinement.appArmorProfile,
      labels,
      host: this.components.host,
      cgroups: this.components.cgroups,
      seccomp: this.components.seccomp,
    }
  }
}

/**
 * Resolves with both results. If one fails, still waits for the other so that both can be undone.
 */
async function awaitBoth<A, B>(first: Promise<A>, second: Promise<B>): Promise<[A, B]> {
  await Promise.allSettled([first, second])
  return [await first, await second]
}

function environmentOf(plan: TaskPlan, user: ContainerUser, hasTerminal: boolean): string[] {
  return mergeEnvironment(
    [`PATH=${CONTAINER_PATH_DEFAULT}`, `HOSTNAME=${plan.hostname}`, `HOME=${user.home}`],
    hasTerminal ? ['TERM=xterm'] : [],
    plan.image.config.env,
    plan.env,
    plan.deviceEdits?.env ?? [],
  )
}

async function lookUpUser(plan: TaskPlan): Promise<ContainerUser> {
  const container = plan.task.spec.ContainerSpec
  const root = join(plan.directory, 'rootfs')
  const { passwd, group } = await readUserFiles(root)
  const user = container.User || plan.image.config.user
  const groups = [...(container.Groups ?? []), ...(plan.deviceEdits?.groups.map(String) ?? [])]
  return resolveUser({ user, groups, passwd, group })
}
