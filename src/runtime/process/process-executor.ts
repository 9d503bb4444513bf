/**
 * Runs tasks as plain supervised processes, on nodes without a container runtime or without root. A
 * task gets its own session and its image's files as the root directory (see `launch-script.ts`).
 * It shares everything else with the host, including the network, so it must listen on the loopback
 * ports assigned in `SKEIN_PORT_<target port>` (the first port is also in `PORT`). The node reports
 * these as the task's ports. Resource limits are not enforced. `isolation` reports which mode is in
 * use.
 *
 * If the host cannot give a task its own root directory, the executor only manages tasks that an
 * earlier daemon started. An image's command never runs on the host's file system.
 */
import { existsSync, statSync } from 'node:fs'
import { chmod, mkdir, symlink, writeFile } from 'node:fs/promises'
import { isAbsolute, join } from 'node:path'
import { assert } from '../../base/assert.ts'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import type { LayerCopier } from '../../image/interfaces.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import { CONTAINER_PATH_DEFAULT, commandLine, mergeEnvironment } from '../shared/command-line.ts'
import { cleanUpAttempt, cleanUpAfterExit } from '../shared/task-cleanup.ts'
import { applyDirectoryAttributes } from '../shared/image-directories.ts'
import { readExitIfDead, waitForExit } from '../shared/exit-watch.ts'
import { readJsonFile, readTextFile, writeJsonFile } from '../../base/json-file.ts'
import { removeMemoryFiles, writeSensitiveFile, writeMemoryFiles } from '../shared/memory-files.ts'
import { rootPropagation, isSharedBind } from '../shared/propagation.ts'
import { sortMounts, resolveSpecMounts } from '../shared/mounts.ts'
import type { MountContext, OciMount, TaskMount } from '../shared/mounts.ts'
import { resolveUser, type ContainerUser } from '../shared/user.ts'
import type { Executor, TaskExit, TaskNetworks, TaskPlan, ProcessState } from '../executor.ts'
import {
  isAlive,
  killOrphans,
  identifyStartedProcess,
  signalProcess,
} from '../../host/process-identity.ts'
import { writableLayer } from '../oci/bundle.ts'
import { signalTask } from '../operations/running-process.ts'
import { TaskLogs } from '../output/task-logs.ts'
import { reloadCapability } from '../shared/reload-files.ts'
import { spawnShMonitor } from '../shared/sh-monitor.ts'
import { stopTask } from '../shared/stop-process.ts'
import { TaskFiles, readPidFile } from '../shared/task-files.ts'
import { bindEachSubmount } from '../oci/submounts.ts'
import { isFrozen, setFrozen } from '../operations/freezer.ts'
import { buildTaskScope } from '../shared/task-scope.ts'
import { writeProcessCheck } from './check-process.ts'
import { assertEnvironmentSupported } from './guest-environment.ts'
import { writeGuestInit } from './guest-init.ts'
import { canMount, launchScript } from './launch-script.ts'
import type { EntryTools, MountingMode, ProcessMode } from './launch-script.ts'
import { findFreeLoopbackPort } from './loopback-ports.ts'
import { MountedRoot } from './mounted-root.ts'
import { ProcessOperations } from './process-operations.ts'
import { RESOLVER_FILE, writeResolverFile } from '../shared/resolver-file.ts'
import { prepareCopiedRoot, makeWorkingDirectory, writeInRoot } from './root-files.ts'
import { discardTree, type CleanUpComponents } from '../../host/clean-ups.ts'

/** How long to wait for the launch script to start the task's program. */
const START_TIMEOUT_MS = 30_000
const POLL_MS = 5

interface ProcessComponents extends CleanUpComponents {
  readonly clock: Clock
  readonly copyLayers: LayerCopier
  /** The networks of containers that an earlier daemon started. */
  readonly networks?: TaskNetworks
}

export interface ProcessOptions {
  /** `none` means that this host cannot start tasks. */
  readonly mode: ProcessMode | 'none'
  readonly tools: ProcessTools
  readonly volumesDirectory: string
  /** See `shared/mounts.ts`. */
  readonly apiSocket?: MountContext['apiSocket']
  readonly reason: string
  /** Whether each task runs in its own systemd scope. */
  readonly hasScopes: boolean
  /** See {@link Executor}. */
  readonly needs?: Executor['needs']
}

/** Absolute paths of host tools. A path is empty if the tool is not installed. */
export interface ProcessTools extends EntryTools {
  /** A statically linked busybox, used in `proot` mode. */
  readonly busybox: string
}

const ISOLATION: Readonly<Record<ProcessOptions['mode'], string>> = {
  chroot: 'chroot',
  'user-chroot': 'chroot',
  copy: 'copy',
  proot: 'proot',
  none: 'none',
}

type TaskPorts = NonNullable<TaskStatus['ports']>

/** The mounts that `prepare` plans and `start` performs. */
interface RootPlan {
  /** The overlay's lower layers. See `mounted-root.ts`. */
  readonly lower: readonly string[]
  readonly mounts: readonly TaskMount[]
  readonly cwd: string
}

const ROOT_PLAN_FILE = 'mounts.json'

/** Runs processes under the sh monitor. */
export class ProcessExecutor implements Executor {
  readonly name: string
  readonly isolation: string
  readonly hasNetwork = false
  readonly supportsLeases = false
  readonly reason: string
  readonly needs: Executor['needs']
  readonly logs: TaskLogs
  readonly capabilities: Executor['capabilities']
  readonly #operations: ProcessOperations
  readonly #components: ProcessComponents
  readonly #options: ProcessOptions
  readonly #volumeQueues = new SerialQueues()

  constructor(components: ProcessComponents, options: ProcessOptions) {
    this.#components = components
    this.#options = options
    this.name = options.mode === 'none' ? 'none' : 'process'
    this.isolation = ISOLATION[options.mode]
    this.reason = options.reason
    this.needs = options.needs
    const { clock } = components
    this.logs = new TaskLogs(clock)
    const operations = new ProcessOperations({ clock, tools: options.tools, logs: this.logs })
    this.#operations = operations
    this.capabilities = {
      exec: operations,
      attach: operations,
      stats: operations,
      copy: operations,
      diff: { writableLayer },
      ...(options.mode === 'chroot' ? reloadCapability(clock) : {}),
    }
  }

  async prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void> {
    const { directory } = plan
    const { mode, tools } = this.#options
    if (mode === 'none') {
      throw new SwarmError('UNAVAILABLE', `this node cannot run tasks: ${this.reason}`)
    }
    await this.#unmount(directory)
    await unlockWorkDirectory(directory)
    await cleanUpAttempt(directory)
    options.signal.throwIfAborted()
    for (const name of ['exits', 'rootfs', 'upper', 'work', 'l']) {
      await mkdir(join(directory, name), { mode: 0o755 })
    }
    await writeResolverFile(directory, { source: RESOLVER_FILE, dns: {} })
    if (!canMount(mode)) await this.#copyRoot(plan, mode, options.signal)
    const ports = await allocatePorts(plan)
    await writeJsonFile(join(directory, 'ports.json'), ports)
    const injected = await this.#injectFiles(plan, mode)
    const shown = injected.map(({ source, destination }) => `${source}:${destination}`)
    const settings = { ...(await this.#processSettings(plan, ports, mode)), shown }
    await assertEnvironmentSupported(settings.env, plan.image.layerDirectories)
    const check = plan.readiness?.type === 'check' ? plan.readiness.check.argv : []
    await writeProcessCheck(directory, { ...settings, mode, argv: check })
    const mounts = sortMounts([...(await this.#resolveMounts(plan, mode)), ...injected])
    if (canMount(mode)) {
      const root: RootPlan = { lower: await linkLayers(plan), mounts, cwd: settings.cwd }
      await writeFile(join(directory, ROOT_PLAN_FILE), JSON.stringify(root))
    } else await makeWorkingDirectory(join(directory, 'rootfs'), settings.cwd)
    const script = launchScript({
      mode,
      tools,
      directory,
      argv: commandLine(plan.image.config, plan.task.spec.ContainerSpec),
      ...settings,
    })
    await writeSensitiveFile(directory, 'launch', script)
  }

  async start(plan: TaskPlan): Promise<{ readonly pid: number; readonly ports?: TaskPorts }> {
    const files = new TaskFiles(plan.directory)
    const { mode } = this.#options
    assert(mode !== 'none', 'a task cannot be started in mode "none"')
    using root = canMount(mode) ? await this.#openRoot(plan, mode) : undefined
    await files.markStarted()
    await this.#operations.onStart(plan.directory)
    const argv = ['setsid', ...(root?.enter ?? []), 'sh', join(plan.directory, 'launch')]
    const scope = this.#options.hasScopes ? buildTaskScope(plan) : undefined
    await spawnShMonitor(files, { argv, cwd: plan.directory, env: toolEnvironment(), scope })
    const pid = await this.#awaitPid(files)
    await files.writeProcess(identifyStartedProcess(pid))
    return { pid, ports: await readPorts(plan.directory) }
  }

  async inspect(directory: string): Promise<ProcessState> {
    const files = new TaskFiles(directory)
    const exit = await files.readExit()
    if (exit !== undefined) return { state: 'exited', exit }
    const mainProcess = await files.readProcess()
    if (mainProcess !== undefined && isAlive(mainProcess)) {
      return { state: 'running', pid: mainProcess.pid, ports: await readPorts(directory) }
    }
    if (mainProcess === undefined && !files.wasStarted()) return { state: 'absent' }
    const finalExit = await readExitIfDead(files, this.#components.clock)
    return { state: 'exited', exit: finalExit ?? { exitCode: undefined, outOfMemory: false } }
  }

  wait(directory: string, options: { readonly signal: AbortSignal }): Promise<TaskExit> {
    return waitForExit(new TaskFiles(directory), this.#components.clock, options.signal)
  }

  signal(directory: string, signalNumber: number): Promise<void> {
    return signalTask(new TaskFiles(directory), signalNumber)
  }

  async stop(
    directory: string,
    options: { readonly signalName: string; readonly graceMs: number },
  ): Promise<void> {
    const files = new TaskFiles(directory)
    const mainProcess = await files.readProcess()
    if (mainProcess === undefined) return
    const send = (signal: number): boolean => signalProcess(mainProcess, signal)
    const { clock } = this.#components
    // An earlier daemon may have run the task as a container, and paused it.
    const wasResumed = isAlive(mainProcess) && (await isFrozen(mainProcess.pid, files.id))
    if (wasResumed) await setFrozen(clock, { pid: mainProcess.pid, id: files.id }, false)
    await stopTask(files, clock, { ...options, send, wasResumed })
    killOrphans(mainProcess)
  }

  /** Kills leftover processes, and deletes the files that an exited task does not need. */
  async release(directory: string): Promise<void> {
    this.#operations.meter.forget(directory)
    const mainProcess = await new TaskFiles(directory).readProcess()
    if (mainProcess !== undefined) killOrphans(mainProcess)
    await this.#unmount(directory)
    if (!existsSync(join(directory, 'rootfs'))) return
    await unlockWorkDirectory(directory)
    await cleanUpAfterExit(directory, this.#components)
  }

  async remove(directory: string): Promise<void> {
    if (!existsSync(directory)) return
    await this.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
    this.#operations.meter.forget(directory)
    await this.#unmount(directory)
    await unlockWorkDirectory(directory)
    await discardTree(this.#components, directory)
  }

  async dispose(): Promise<void> {
    // This executor has no shared resources to remove.
  }

  /**
   * A process's mounts disappear together with their namespace. Those of a container, which an
   * earlier daemon may have started, are on the host.
   */
  async #unmount(directory: string): Promise<void> {
    if (!holdsContainer(directory)) return removeMemoryFiles(directory)
    const { releaseWithoutRuntime } = await import('../oci/bundle-release.ts')
    const components = { ...this.#components, network: this.#components.networks }
    await releaseWithoutRuntime(components, directory, this.#options.volumesDirectory)
  }

  /** Copies the image's files into the task's root. */
  async #copyRoot(plan: TaskPlan, mode: ProcessMode, signal: AbortSignal): Promise<void> {
    const root = join(plan.directory, 'rootfs')
    await this.#components.copyLayers(plan.image.layerDirectories, root, signal)
    await applyDirectoryAttributes(root, plan.image)
    if (mode === 'proot') await writeGuestInit(root, this.#options.tools.busybox)
    else await prepareCopiedRoot(root, join(plan.directory, 'resolv.conf'))
  }

  /** Mounts the image and all of the task's mounts in a new namespace. */
  async #openRoot({ directory, image }: TaskPlan, mode: MountingMode): Promise<MountedRoot> {
    // The cast is safe because only `prepare` writes the file.
    const { lower, mounts, cwd } = (await readJsonFile(join(directory, ROOT_PLAN_FILE))) as RootPlan
    const { nsenter } = this.#options.tools
    const followsHost = rootPropagation(mounts) !== undefined
    const root = await MountedRoot.open({ mode, nsenter, directory, lower, followsHost })
    try {
      await applyDirectoryAttributes(root.path, image)
      await root.mountSystem(join(directory, 'resolv.conf'))
      for (const mount of mounts) await root.mount(mount)
      await makeWorkingDirectory(root.path, cwd)
      return root
    } catch (error) {
      root[Symbol.dispose]()
      throw error
    }
  }

  /** Writes the task's secrets and configs, and returns the mounts that expose them. */
  async #injectFiles(
    { directory, files = [] }: TaskPlan,
    mode: ProcessMode,
  ): Promise<readonly OciMount[]> {
    if (mode !== 'copy') return writeMemoryFiles(directory, files)
    const secret = files.find(({ isSecret }) => isSecret)
    if (secret !== undefined) {
      const reason = `this node cannot mount anything, and ${secret.path} must stay off disk`
      const advice = 'install crun or runc on this node, or exclude the node with a constraint'
      throw new SwarmError('INVALID_ARGUMENT', `secrets: ${reason}; ${advice}`)
    }
    for (const file of files) await writeInRoot(join(directory, 'rootfs'), file)
    return []
  }

  async #resolveMounts(plan: TaskPlan, mode: ProcessMode): ReturnType<typeof resolveSpecMounts> {
    const mounts = plan.task.spec.ContainerSpec.Mounts ?? []
    if (!canMount(mode) && mounts.length > 0) {
      const names = mounts.map(({ Target: target }) => target).join(', ')
      const message = `mounts: this node cannot mount anything, but the task requires ${names}`
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    if (mounts.some(isSharedBind)) {
      const advice = 'use rslave, or install crun or runc on this node'
      throw new SwarmError('INVALID_ARGUMENT', `mounts: shared binds require containers; ${advice}`)
    }
    const resolved = await resolveSpecMounts(mounts, {
      volumesDirectory: this.#options.volumesDirectory,
      apiSocket: this.#options.apiSocket,
      plan,
      lookUpUser: () => lookUpUser(plan),
      queues: this.#volumeQueues,
      taskDirectory: plan.directory,
    })
    return (await Promise.all(resolved.map(bindEachSubmount))).flat()
  }

  /** Determines the process's user, environment and working directory. */
  async #processSettings(
    plan: TaskPlan,
    ports: TaskPorts,
    mode: ProcessMode,
  ): Promise<{ env: string[]; cwd: string; user?: { uid: number; gid: number } }> {
    const container = plan.task.spec.ContainerSpec
    const { config } = plan.image
    const user = await lookUpUser(plan)
    const env = mergeEnvironment(
      [`PATH=${CONTAINER_PATH_DEFAULT}`, `HOSTNAME=${plan.hostname}`, `HOME=${user.home}`],
      config.env,
      portVariables(ports),
      plan.env,
    )
    const directory = container.Dir || config.workingDirectory
    const cwd = isAbsolute(directory) ? directory : `/${directory}`
    const { uid, gid } = user
    // The other modes cannot switch users: a user namespace maps only one ID, and proot runs
    // without root.
    const canSwitchUser = mode === 'chroot' || mode === 'copy'
    return canSwitchUser && uid !== 0 ? { env, cwd, user: { uid, gid } } : { env, cwd }
  }

  async #awaitPid(files: TaskFiles): Promise<number> {
    const deadline = this.#components.clock.monotonicMs() + START_TIMEOUT_MS
    for (;;) {
      // Check for an exit first. A short-lived task may write both the PID file and the exit file
      // between the two reads.
      const hasExited = (await files.readExit()) !== undefined
      const hasFailed = hasExited || this.#components.clock.monotonicMs() > deadline
      // The error is replicated. If there is still no PID after this read, the text comes from the
      // launch script and not from the user's program.
      const reason = hasFailed ? (await readTextFile(files.rawLog('stderr')))?.trim() : undefined
      const pid = await readPidFile(files.pid)
      if (pid !== undefined) return pid
      if (hasFailed) {
        throw new SwarmError(
          'RUNTIME_FAILED',
          `process ${files.id}: ${reason || 'did not start in time'}`,
        )
      }
      await delay(this.#components.clock, POLL_MS)
    }
  }
}

/**
 * Makes the overlay's work directory deletable. overlayfs leaves whiteouts in a directory of mode
 * 0, which only root can delete without a chmod.
 */
async function unlockWorkDirectory(directory: string): Promise<void> {
  const work = join(directory, 'work/work')
  if (existsSync(work)) await chmod(work, 0o700)
}

/** A container whose preparation was interrupted may have its root, but no configuration yet. */
function holdsContainer(directory: string): boolean {
  if (existsSync(join(directory, 'config.json'))) return true
  const root = statSync(join(directory, 'rootfs'), { throwIfNoEntry: false })
  return root !== undefined && root.dev !== statSync(directory).dev
}

async function allocatePorts(plan: TaskPlan): Promise<TaskPorts> {
  const exposed = plan.image.config.exposedPorts
    .filter((port) => !port.includes('/') || port.endsWith('/tcp'))
    .map((port) => Number.parseInt(port, 10))
  const published = plan.task.ports
    .filter((port) => port.protocol === 'tcp')
    .map((port) => port.targetPort)
  const targets = [...new Set([...published, ...exposed])].filter((port) => port > 0)
  const ports: { targetPort: number; hostPort: number }[] = []
  for (const targetPort of targets)
    ports.push({ targetPort, hostPort: await findFreeLoopbackPort() })
  return ports
}

function portVariables(ports: TaskPorts): string[] {
  const first = ports[0]
  const named = ports.map((port) => `SKEIN_PORT_${port.targetPort}=${port.hostPort}`)
  return first === undefined ? named : [`PORT=${first.hostPort}`, ...named]
}

/** Reads the task's assigned ports. The cast is safe because only this module writes the file. */
async function readPorts(directory: string): Promise<TaskPorts> {
  const value = await readJsonFile(join(directory, 'ports.json'))
  return Array.isArray(value) ? (value as TaskPorts) : []
}

async function linkLayers(plan: TaskPlan): Promise<string[]> {
  const layers = plan.image.layerDirectories.toReversed()
  const names = layers.map((_, index) => join('l', index.toString(36)))
  await Promise.all(
    layers.map((layer, index) => symlink(layer, join(plan.directory, names[index] ?? ''))),
  )
  if (names.length > 0) return names
  await mkdir(join(plan.directory, 'empty'))
  return ['empty']
}

async function lookUpUser(plan: TaskPlan): Promise<ContainerUser> {
  const container = plan.task.spec.ContainerSpec
  const layers = plan.image.layerDirectories.toReversed()
  const find = async (path: string): Promise<string> => {
    for (const layer of layers) {
      const text = await readTextInRoot(layer, path)
      if (text !== '') return text
    }
    return ''
  }
  const user = container.User || plan.image.config.user
  const groups = container.Groups ?? []
  return resolveUser({
    user,
    groups,
    passwd: await find('/etc/passwd'),
    group: await find('/etc/group'),
  })
}
