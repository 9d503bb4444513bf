/**
 * Chooses the best executor that can run a probe task on this node, and records why better ones
 * were rejected. In order of preference: containers (crun, runc), processes with their own root
 * directory, processes in a copied root directory, none.
 *
 * Processes without a container keep most privileges of their user, usually root, so the operator
 * must opt in with `--isolation`. Release 0.1.0 did not require this opt-in, so tasks that it ran
 * as processes keep running and can still be restarted.
 */
import { join } from 'node:path'
import { newIdentifier } from '../base/identifiers.ts'
import type { LayerCopier } from '../image/interfaces.ts'
import { BridgeTaskNetworks } from './bridge-task-networks.ts'
import type { MountContext } from './shared/mounts.ts'
import { probeRuntimes } from './oci/probe.ts'
import { findInPath } from '../host/find-tool.ts'
import { HOST_PATH } from '../host/search-path.ts'
import { formatProbeError, runProbe } from './shared/probe-run.ts'
import type { Executor, TaskNetworks } from './executor.ts'
import type { ProcessMode } from './process/launch-script.ts'
import { TaskDirectories } from './task-directory.ts'
import { TaskFiles } from './shared/task-files.ts'
import { probeScopes } from './shared/task-scope.ts'
import type { ProcessOptions, ProcessTools } from './process/process-executor.ts'
import type { BaseComponents } from '../base/components.ts'

export interface ExecutorComponents extends BaseComponents {
  readonly copyLayers: LayerCopier
  /** Connects containers to the network. Defaults to a `BridgeTaskNetworks`. */
  readonly networks?: TaskNetworks
}

/** The weakest task isolation that a node accepts. The values are listed strongest first. */
type IsolationLevel = 'container' | 'chroot' | 'copy'

/** A level that the operator must opt in to. */
type WeakIsolation = Exclude<IsolationLevel, 'container'>

export interface ChooseOptions {
  readonly dataDirectory: string
  readonly swarm: SwarmSettings
  /** This node's API socket; see `shared/mounts.ts`. */
  readonly apiSocket?: MountContext['apiSocket']
  readonly socketPath?: MountContext['socketPath']
  /** Defaults to `container`, unless this node has previously run tasks without a container. */
  readonly isolation?: IsolationLevel | undefined
  /**
   * Applies only to containers (see `oci-executor.ts`). Processes without a container keep their
   * user's privileges.
   */
  readonly noNewPrivileges?: boolean | undefined
  /** `auto` picks the best executor that works; `process` skips containers even if they work. */
  readonly kind?: 'auto' | 'process'
}

/**
 * Swarm settings. They are read when a task starts, because the executor is chosen before a swarm
 * exists.
 */
export interface SwarmSettings {
  nodeId(): string
  /** The cluster's address pools; see `bridge-task-networks.ts`. */
  addressPools(): readonly string[]
}

/**
 * Probes the host and creates the executor. If nothing works, the executor is named `none` and
 * rejects tasks with the reasons.
 */
export async function chooseExecutor(
  components: ExecutorComponents,
  options: ChooseOptions,
): Promise<Executor> {
  const { dataDirectory, swarm, noNewPrivileges, apiSocket, socketPath } = options
  const scopes = await probeScopes(newIdentifier(components.random))
  const hasScopes = scopes === true
  const limitations =
    typeof scopes === 'string' ? [`systemd scopes are unavailable: ${scopes}`] : []
  const network =
    components.networks ??
    new BridgeTaskNetworks(components, {
      nodeId: () => swarm.nodeId(),
      addressPools: () => swarm.addressPools(),
    })
  const rejections: string[] = []
  if (options.kind === 'process') {
    rejections.push(...limitations, 'containers: disabled by configuration')
  } else {
    const found = await probeRuntimes(
      { ...components, network },
      { dataDirectory, apiSocket, socketPath, noNewPrivileges, hasScopes, limitations },
    )
    if (found.executor !== undefined) return found.executor
    rejections.push(...found.rejections)
  }
  return chooseProcessExecutor(
    { ...components, networks: network },
    { ...options, hasScopes },
    rejections,
  )
}

/** Returns an executor that starts nothing, but can stop any task of the built-in runtime. */
export async function stoppingExecutor(
  components: ExecutorComponents,
  { dataDirectory }: Pick<ChooseOptions, 'dataDirectory'>,
): Promise<Executor> {
  const { ProcessExecutor } = await import('./process/process-executor.ts')
  return new ProcessExecutor(components, {
    mode: 'none',
    tools: findTools(),
    volumesDirectory: join(dataDirectory, 'volumes'),
    hasScopes: false,
    reason: 'the machine is shutting down',
  })
}

async function chooseProcessExecutor(
  components: ExecutorComponents,
  options: ChooseOptions & { readonly hasScopes: boolean },
  rejections: string[],
): Promise<Executor> {
  const { dataDirectory, isolation, hasScopes } = options
  const isGrandfathered = isolation === undefined && (await hasRunProcessTasks(dataDirectory))
  const accepted: readonly IsolationLevel[] = isGrandfathered
    ? ['chroot']
    : ACCEPTED_LEVELS[isolation ?? 'container']
  const { ProcessExecutor } = await import('./process/process-executor.ts')
  const tools = findTools()
  const createExecutor = (
    mode: ProcessOptions['mode'],
    requiredIsolation?: WeakIsolation,
  ): Executor => {
    const volumesDirectory = join(dataDirectory, 'volumes')
    return new ProcessExecutor(components, {
      mode,
      tools,
      volumesDirectory,
      apiSocket: options.apiSocket,
      hasScopes,
      needs: requiredIsolation,
      reason: rejections.join('; '),
    })
  }
  for (const [mode, level] of availableModes()) {
    const missing = findMissingTool(mode, tools)
    if (missing !== undefined) {
      rejections.push(`${mode}: ${missing} is not installed`)
      continue
    }
    const executor = createExecutor(mode, isGrandfathered ? level : undefined)
    try {
      await runProbe(executor, components, dataDirectory)
    } catch (error) {
      components.log.debug({ err: error, mode }, 'cannot give processes their own root directory')
      rejections.push(`${mode}: ${formatProbeError(error)}`)
      continue
    }
    return accepted.includes(level) ? executor : createExecutor('none', level)
  }
  return createExecutor('none')
}

const ACCEPTED_LEVELS: Readonly<Record<IsolationLevel, readonly IsolationLevel[]>> = {
  container: [],
  chroot: ['chroot'],
  copy: ['chroot', 'copy'],
}

/**
 * Lists the modes that run a task without a container, strongest first, each with the isolation
 * level that allows it.
 */
function availableModes(): readonly (readonly [ProcessMode, WeakIsolation])[] {
  const isRoot = process.getuid?.() === 0
  return [
    [isRoot ? 'chroot' : 'user-chroot', 'chroot'],
    [isRoot ? 'copy' : 'proot', 'copy'],
  ]
}

/** Whether the task directories show that this node has run a task without a container. */
async function hasRunProcessTasks(dataDirectory: string): Promise<boolean> {
  const directories = new TaskDirectories(dataDirectory)
  const { records } = await directories.list()
  return records.some(({ task }) => new TaskFiles(directories.path(task.id)).ranAsProcess())
}

function findTools(): ProcessTools {
  // A carried program starts through the host's shell, which must not see a task's environment.
  const [nsenter = '', proot = '', busybox = ''] = ['nsenter', 'proot', 'busybox'].map((name) =>
    findInPath(name, HOST_PATH),
  )
  return { nsenter, proot, busybox }
}

function findMissingTool(mode: ProcessMode, tools: ProcessTools): string | undefined {
  if (mode !== 'proot') return tools.nsenter === '' ? 'nsenter (package util-linux)' : undefined
  if (tools.proot === '') return 'proot'
  return tools.busybox === '' ? 'busybox (package busybox-static)' : undefined
}
