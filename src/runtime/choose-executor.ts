/**
 * How this node runs tasks: the best way that passed a real test, and why not a better one.
 * containers (crun, runc) → processes with a root directory of their own → the same from copied
 * files → none. Processes have most rights of their user, root mostly, so they take an operator's
 * word (`--isolation`). The first release asked nobody: what it ran so goes on, and is restarted.
 */
import { join } from 'node:path'
import type { Clock } from '../base/clock.ts'
import type { Logger } from '../base/log.ts'
import { newIdentifier } from '../base/identifiers.ts'
import type { Random } from '../base/random.ts'
import type { LayerCopier } from '../image/ports.ts'
import { BridgeTaskNetworks } from './bridge-task-networks.ts'
import type { MountPlace } from './shared/mounts.ts'
import { probeRuntimes } from './oci/probe.ts'
import { findTool } from '../host/find-tool.ts'
import { refusalText, runProbe } from './shared/probe-run.ts'
import type { Executor, TaskNetworks } from './executor.ts'
import type { ProcessMode } from './process/launch-script.ts'
import { TaskDirectories } from './task-directory.ts'
import { TaskFiles } from './shared/task-files.ts'
import { tryScopes } from './shared/task-scope.ts'
import { ProcessExecutor } from './process/process-executor.ts'
import type { ProcessOptions, ProcessTools } from './process/process-executor.ts'

/** What choosing needs. */
interface ChooseComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly copyLayers: LayerCopier
  /** How containers are connected; default: by `bridge-task-networks.ts`. */
  readonly networks?: TaskNetworks
}

/** The weakest separation of tasks that a node accepts, strongest first. */
type IsolationLevel = 'container' | 'chroot' | 'copy'

/** A level that takes an operator's word. */
type WeakIsolation = Exclude<IsolationLevel, 'container'>

/** What is wanted and where. */
export interface ChooseOptions {
  readonly dataDirectory: string
  readonly swarm: SwarmFacts
  /** This node's API; see `shared/mounts.ts`. */
  readonly apiSocket?: MountPlace['apiSocket']
  /** Absent: `container`, unless tasks ran here without one before. */
  readonly isolation?: IsolationLevel | undefined
  /** As in `oci-executor.ts`; processes without a container keep what their user may do. */
  readonly noNewPrivileges?: boolean | undefined
  /** `auto`: the best that works; `process`: no containers even if they would work. */
  readonly wanted?: 'auto' | 'process'
}

/** What is asked of the swarm when a task starts; the choice is made before there is one. */
export interface SwarmFacts {
  nodeId(): string
  /** The cluster's address pools; see `bridge-task-networks.ts`. */
  addressPools(): readonly string[]
}

/**
 * Tests what this host can do and makes the executor. Where nothing works, its name is `none`, and
 * it refuses tasks with the reasons.
 */
export async function chooseExecutor(
  components: ChooseComponents,
  options: ChooseOptions,
): Promise<Executor> {
  const { dataDirectory, swarm, noNewPrivileges, apiSocket } = options
  const scopes = await tryScopes(newIdentifier(components.random))
  const hasScopes = scopes === true
  const lacks = typeof scopes === 'string' ? [`no scopes of systemd: ${scopes}`] : []
  const refusals: string[] = []
  if (options.wanted === 'process') {
    refusals.push(...lacks, 'containers: disabled by configuration')
  } else {
    const network =
      components.networks ??
      new BridgeTaskNetworks(components, {
        nodeId: () => swarm.nodeId(),
        addressPools: () => swarm.addressPools(),
      })
    const found = await probeRuntimes(
      { ...components, network },
      { dataDirectory, apiSocket, noNewPrivileges, hasScopes, lacks },
    )
    if (found.executor !== undefined) return found.executor
    refusals.push(...found.refusals)
  }
  return chooseProcessExecutor(components, { ...options, hasScopes }, refusals)
}

async function chooseProcessExecutor(
  components: ChooseComponents,
  options: ChooseOptions & { readonly hasScopes: boolean },
  refusals: string[],
): Promise<Executor> {
  const { dataDirectory, isolation, hasScopes } = options
  const goesOn = isolation === undefined && (await ranProcesses(dataDirectory))
  const accepted: readonly IsolationLevel[] = goesOn
    ? ['chroot']
    : ACCEPTED[isolation ?? 'container']
  const tools = findTools()
  const make = (mode: ProcessOptions['mode'], needs?: WeakIsolation): ProcessExecutor => {
    const volumesDirectory = join(dataDirectory, 'volumes')
    return new ProcessExecutor(components, {
      mode,
      tools,
      volumesDirectory,
      apiSocket: options.apiSocket,
      hasScopes,
      needs,
      reason: refusals.join('; '),
    })
  }
  for (const [mode, level] of waysHere()) {
    const missing = missingTool(mode, tools)
    if (missing !== undefined) {
      refusals.push(`${mode}: ${missing} is not installed`)
      continue
    }
    const executor = make(mode, goesOn ? level : undefined)
    try {
      await runProbe(executor, components.random, dataDirectory)
    } catch (error) {
      components.log.debug({ err: error, mode }, 'processes cannot have a root of their own')
      refusals.push(`${mode}: ${refusalText(error)}`)
      continue
    }
    return accepted.includes(level) ? executor : make('none', level)
  }
  return make('none')
}

const ACCEPTED: Readonly<Record<IsolationLevel, readonly IsolationLevel[]>> = {
  container: [],
  chroot: ['chroot'],
  copy: ['chroot', 'copy'],
}

/** Ways to run a task without a container, strongest first, and the level that allows each. */
function waysHere(): readonly (readonly [ProcessMode, WeakIsolation])[] {
  const isRoot = process.getuid?.() === 0
  return [
    [isRoot ? 'chroot' : 'user-chroot', 'chroot'],
    [isRoot ? 'copy' : 'proot', 'copy'],
  ]
}

/** Whether a task of this node ran without a container, as far as its directories tell. */
async function ranProcesses(dataDirectory: string): Promise<boolean> {
  const directories = new TaskDirectories(dataDirectory)
  const { records } = await directories.list()
  return records.some(({ task }) => new TaskFiles(directories.path(task.id)).ranAsProcess())
}

function findTools(): ProcessTools {
  const [nsenter = '', proot = '', busybox = ''] = ['nsenter', 'proot', 'busybox'].map(findTool)
  return { nsenter, proot, busybox }
}

function missingTool(mode: ProcessMode, tools: ProcessTools): string | undefined {
  if (mode !== 'proot') return tools.nsenter === '' ? 'nsenter (package util-linux)' : undefined
  if (tools.proot === '') return 'proot'
  return tools.busybox === '' ? 'busybox (package busybox-static)' : undefined
}
