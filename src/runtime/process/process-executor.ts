/**
 * Tasks as plain supervised processes, for nodes without a container runtime or without root. A
 * task gets a session of its own and its image's files as root directory (see `launch-script.ts`);
 * it shares everything else with the host, including the network. So it must listen on an assigned
 * port: `SKEIN_PORT_<target port>` on loopback (`PORT` for the first), which the node reports as
 * the task's ports. Limits are not enforced. `isolation` states all this.
 *
 * Where there is no way to give a task its own root directory, the executor only looks after tasks
 * that an earlier daemon started: an image's command never runs on the host's files.
 */
import { existsSync } from 'node:fs'
import { chmod, mkdir, rm, symlink, writeFile } from 'node:fs/promises'
import { isAbsolute, join } from 'node:path'
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import { delay } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import type { LayerCopier } from '../../image/ports.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import { CONTAINER_PATH_DEFAULT, commandLine, mergeEnvironment } from '../shared/command-line.ts'
import { forgetAttempt, forgetEnded } from '../shared/kept-files.ts'
import { giveAttributes } from '../shared/image-directories.ts'
import { readExitOrLoss, waitForExit } from '../shared/exit-watch.ts'
import { readJsonFile, readTextFile, writeJsonFile } from '../../base/json-file.ts'
import { forgetMemoryFiles, writeHidden, writeMemoryFiles } from '../shared/memory-files.ts'
import { inOrder, specMounts } from '../shared/mounts.ts'
import type { MountPlace, OciMount, TaskMount } from '../shared/mounts.ts'
import { resolveUser } from '../shared/user.ts'
import type { ContainerUser } from '../shared/user.ts'
import type { CheckResult, Executor, TaskExit, TaskPlan, TaskPresence } from '../executor.ts'
import {
  isAlive,
  killOrphans,
  identifyStartedProcess,
  signalProcess,
} from '../../host/process-identity.ts'
import { canReplaceMounts } from '../shared/replace-mount.ts'
import { spawnShMonitor } from '../shared/sh-monitor.ts'
import { stopTask } from '../shared/stop-process.ts'
import { TaskFiles, readPidFile } from '../shared/task-files.ts'
import { scopeOf } from '../shared/task-scope.ts'
import { checkProcess, writeProcessCheck } from './check-process.ts'
import { assertEnvironmentFits } from './guest-environment.ts'
import { writeGuestInit } from './guest-init.ts'
import { canMount, launchScript } from './launch-script.ts'
import type { EntryTools, MountingMode, ProcessMode } from './launch-script.ts'
import { freeLoopbackPort } from './loopback-ports.ts'
import { MountedRoot } from './mounted-root.ts'
import { ProcessWork } from './process-operations.ts'
import { completeCopy, makeWorkingDirectory, writeInRoot } from './root-files.ts'

/** Longest wait for the script to reach the task's own program, milliseconds. */
const START_TIMEOUT_MS = 30_000
const POLL_MS = 5

/** What the executor works with. */
interface ProcessComponents {
  readonly clock: Clock
  readonly copyLayers: LayerCopier
}

/** How the executor works. */
export interface ProcessOptions {
  /** `none`: this host has no way to start a task. */
  readonly mode: ProcessMode | 'none'
  readonly tools: ProcessTools
  readonly volumesDirectory: string
  /** As in `shared/mounts.ts`. */
  readonly apiSocket?: MountPlace['apiSocket']
  readonly reason: string
  /** As in `oci-executor.ts`. */
  readonly hasScopes: boolean
  /** As in {@link Executor}. */
  readonly needs?: Executor['needs']
}

/** Host tools as absolute paths; empty where one is not installed. */
export interface ProcessTools extends EntryTools {
  /** Statically linked, for `proot`. */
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

/** What `prepare` leaves for `start` to mount. */
interface RootPlan {
  /** As in `mounted-root.ts`. */
  readonly lower: readonly string[]
  readonly mounts: readonly TaskMount[]
  readonly cwd: string
}

const ROOT_PLAN_FILE = 'mounts.json'

/** Processes under the sh monitor. */
export class ProcessExecutor implements Executor {
  readonly name: string
  readonly isolation: string
  readonly hasNetwork = false
  readonly operations: ProcessWork
  readonly reason: string
  readonly needs: Executor['needs']
  readonly canReload: boolean
  readonly #components: ProcessComponents
  readonly #options: ProcessOptions
  readonly #volumes = new SerialQueues()

  constructor(components: ProcessComponents, options: ProcessOptions) {
    this.#components = components
    this.#options = options
    this.name = options.mode === 'none' ? 'none' : 'process'
    this.isolation = ISOLATION[options.mode]
    this.reason = options.reason
    this.operations = new ProcessWork({ clock: components.clock, tools: options.tools })
    this.needs = options.needs
    this.canReload = options.mode === 'chroot' && canReplaceMounts()
  }

  async prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void> {
    const { directory } = plan
    const { mode, tools } = this.#options
    if (mode === 'none') {
      throw new SwarmError('UNAVAILABLE', `this node cannot run tasks: ${this.reason}`)
    }
    await forgetMemoryFiles(directory)
    await unlockWork(directory)
    await forgetAttempt(directory)
    options.signal.throwIfAborted()
    for (const name of ['exits', 'rootfs', 'upper', 'work', 'l']) {
      await mkdir(join(directory, name), { mode: 0o755 })
    }
    if (!canMount(mode)) await this.#copyRoot(plan, mode, options.signal)
    const ports = await allocatePorts(plan)
    await writeJsonFile(join(directory, 'ports.json'), ports)
    const given = await this.#give(plan, mode)
    const shown = given.map(({ source, destination }) => `${source}:${destination}`)
    const identity = { ...(await this.#identity(plan, ports, mode)), shown }
    await assertEnvironmentFits(identity.env, plan.image.layerDirectories)
    const check = plan.readiness?.type === 'check' ? plan.readiness.check.argv : []
    await writeProcessCheck(directory, { ...identity, mode, argv: check })
    const mounts = inOrder([...(await this.#mounts(plan, mode)), ...given])
    if (canMount(mode)) {
      const root: RootPlan = { lower: await linkLayers(plan), mounts, cwd: identity.cwd }
      await writeFile(join(directory, ROOT_PLAN_FILE), JSON.stringify(root))
    } else await makeWorkingDirectory(join(directory, 'rootfs'), identity.cwd)
    const script = launchScript({
      mode,
      tools,
      directory,
      argv: commandLine(plan.image.config, plan.task.spec.ContainerSpec),
      ...identity,
    })
    await writeHidden(directory, 'launch', script)
  }

  async start(plan: TaskPlan): Promise<{ readonly pid: number; readonly ports?: TaskPorts }> {
    const files = new TaskFiles(plan.directory)
    const { mode } = this.#options
    assert(mode !== 'none', 'nothing was prepared')
    using root = canMount(mode) ? await this.#openRoot(plan, mode) : undefined
    await files.markStarted()
    await this.operations.onStart(plan.directory)
    const argv = ['setsid', ...(root?.enter ?? []), 'sh', join(plan.directory, 'launch')]
    const scope = this.#options.hasScopes ? scopeOf(plan) : undefined
    await spawnShMonitor(files, { argv, cwd: plan.directory, env: toolEnvironment(), scope })
    const pid = await this.#awaitPid(files)
    await files.writeProcess(identifyStartedProcess(pid))
    return { pid, ports: await readPorts(plan.directory) }
  }

  check(
    directory: string,
    options: { readonly timeoutMs: number; readonly signal: AbortSignal },
  ): Promise<CheckResult> {
    const { clock } = this.#components
    return checkProcess({ clock, tools: this.#options.tools }, new TaskFiles(directory), options)
  }

  async inspect(directory: string): Promise<TaskPresence> {
    const files = new TaskFiles(directory)
    const exit = await files.readExit()
    if (exit !== undefined) return { state: 'exited', exit }
    const mark = await files.readProcess()
    if (mark !== undefined && isAlive(mark)) {
      return { state: 'running', pid: mark.pid, ports: await readPorts(directory) }
    }
    if (mark === undefined && !files.wasStarted()) return { state: 'absent' }
    const late = await readExitOrLoss(files, this.#components.clock)
    return { state: 'exited', exit: late ?? { exitCode: undefined, outOfMemory: false } }
  }

  wait(directory: string, options: { readonly signal: AbortSignal }): Promise<TaskExit> {
    return waitForExit(new TaskFiles(directory), this.#components.clock, options.signal)
  }

  async stop(
    directory: string,
    options: { readonly signalName: string; readonly graceMs: number },
  ): Promise<void> {
    const files = new TaskFiles(directory)
    const mark = await files.readProcess()
    if (mark === undefined) return
    const send = (signal: number): boolean => signalProcess(mark, signal)
    await stopTask(files, this.#components.clock, { ...options, send })
    killOrphans(mark)
  }

  /** Mounts vanish with the processes' namespace; what the first process left behind is killed. */
  async release(directory: string): Promise<void> {
    const mark = await new TaskFiles(directory).readProcess()
    if (mark !== undefined) killOrphans(mark)
    await forgetMemoryFiles(directory)
    if (!existsSync(join(directory, 'rootfs'))) return
    await unlockWork(directory)
    await forgetEnded(directory)
  }

  async remove(directory: string): Promise<void> {
    if (!existsSync(directory)) return
    await this.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
    await forgetMemoryFiles(directory)
    await unlockWork(directory)
    await rm(directory, { recursive: true, force: true })
  }

  async dispose(): Promise<void> {
    // Tasks share nothing that belongs to the node.
  }

  /** The image's files as the task's own. */
  async #copyRoot(plan: TaskPlan, mode: ProcessMode, signal: AbortSignal): Promise<void> {
    const root = join(plan.directory, 'rootfs')
    await this.#components.copyLayers(plan.image.layerDirectories, root, signal)
    await giveAttributes(root, plan.image)
    if (mode === 'proot') await writeGuestInit(root, this.#options.tools.busybox)
    else await completeCopy(root)
  }

  /** The image's files with all mounts of the task, in a new namespace. */
  async #openRoot({ directory, image }: TaskPlan, mode: MountingMode): Promise<MountedRoot> {
    // Only `prepare` writes the file.
    const { lower, mounts, cwd } = (await readJsonFile(join(directory, ROOT_PLAN_FILE))) as RootPlan
    const { nsenter } = this.#options.tools
    const root = await MountedRoot.open({ mode, nsenter, directory, lower })
    try {
      await giveAttributes(root.path, image)
      await root.mountSystem()
      for (const mount of mounts) await root.mount(mount)
      await makeWorkingDirectory(root.path, cwd)
      return root
    } catch (error) {
      root[Symbol.dispose]()
      throw error
    }
  }

  /** Secrets and configs; gives what is to be mounted or shown. */
  async #give(
    { directory, files = [] }: TaskPlan,
    mode: ProcessMode,
  ): Promise<readonly OciMount[]> {
    if (mode !== 'copy') return writeMemoryFiles(directory, files)
    const secret = files.find(({ isSecret }) => isSecret)
    if (secret !== undefined) {
      const reason = `this node cannot mount anything, and ${secret.path} must not lie on its disk`
      const advice = 'install crun or runc here, or keep the service off this node by a constraint'
      throw new SwarmError('INVALID_ARGUMENT', `secrets: ${reason}; ${advice}`)
    }
    for (const file of files) await writeInRoot(join(directory, 'rootfs'), file)
    return []
  }

  async #mounts(plan: TaskPlan, mode: ProcessMode): ReturnType<typeof specMounts> {
    const mounts = plan.task.spec.ContainerSpec.Mounts ?? []
    if (!canMount(mode) && mounts.length > 0) {
      const names = mounts.map(({ Target: target }) => target).join(', ')
      const message = `mounts: this node cannot mount anything, so the task cannot have ${names}`
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    return specMounts(mounts, {
      volumesDirectory: this.#options.volumesDirectory,
      apiSocket: this.#options.apiSocket,
      queues: this.#volumes,
      taskDirectory: plan.directory,
    })
  }

  /** User, environment and working directory of the process. */
  async #identity(
    plan: TaskPlan,
    ports: TaskPorts,
    mode: ProcessMode,
  ): Promise<{ env: string[]; cwd: string; user?: { uid: number; gid: number } }> {
    const container = plan.task.spec.ContainerSpec
    const { config } = plan.image
    const user = await userOf(plan)
    const env = mergeEnvironment(
      [`PATH=${CONTAINER_PATH_DEFAULT}`, `HOSTNAME=${plan.hostname}`, `HOME=${user.home}`],
      config.env,
      portVariables(ports),
      plan.env,
    )
    const inside = container.Dir ?? config.workingDirectory
    const cwd = isAbsolute(inside) ? inside : `/${inside}`
    const { uid, gid } = user
    // A user namespace has one id, and without root the user cannot be changed either.
    const canChange = mode === 'chroot' || mode === 'copy'
    return canChange && uid !== 0 ? { env, cwd, user: { uid, gid } } : { env, cwd }
  }

  async #awaitPid(files: TaskFiles): Promise<number> {
    const deadline = this.#components.clock.monotonicMs() + START_TIMEOUT_MS
    for (;;) {
      // In this order: a short task may write both files between the two looks.
      const ended = (await files.readExit()) !== undefined
      const pid = await readPidFile(files.pid)
      if (pid !== undefined) return pid
      if (ended || this.#components.clock.monotonicMs() > deadline) {
        const words = (await readTextFile(files.rawLog('stderr')))?.trim() ?? ''
        throw new SwarmError(
          'RUNTIME_FAILED',
          `process ${files.id}: ${words || 'did not start in time'}`,
        )
      }
      await delay(this.#components.clock, POLL_MS)
    }
  }
}

/** overlayfs leaves whiteouts in a directory of mode 0, which only root could delete as it is. */
async function unlockWork(directory: string): Promise<void> {
  const work = join(directory, 'work/work')
  if (existsSync(work)) await chmod(work, 0o700)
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
  for (const targetPort of targets) ports.push({ targetPort, hostPort: await freeLoopbackPort() })
  return ports
}

function portVariables(ports: TaskPorts): string[] {
  const first = ports[0]
  const named = ports.map((port) => `SKEIN_PORT_${port.targetPort}=${port.hostPort}`)
  return first === undefined ? named : [`PORT=${first.hostPort}`, ...named]
}

/** Only this module writes the file. */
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

async function userOf(plan: TaskPlan): Promise<ContainerUser> {
  const container = plan.task.spec.ContainerSpec
  const layers = plan.image.layerDirectories.toReversed()
  const find = async (path: string): Promise<string> => {
    for (const layer of layers) {
      const text = await readTextInRoot(layer, path)
      if (text !== '') return text
    }
    return ''
  }
  const user = container.User ?? plan.image.config.user
  const groups = container.Groups ?? []
  return resolveUser({
    user,
    groups,
    passwd: await find('/etc/passwd'),
    group: await find('/etc/group'),
  })
}
