/**
 * Implements {@link TaskOperations} for supervised processes, except those that need a container.
 */
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
} from '../operations/process-session.ts'
import { mergeEnvironment } from '../shared/command-line.ts'
import { OpenReaders } from '../output/open-readers.ts'
import { resolveUser } from '../shared/user.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { PendingAttachments } from '../operations/pending-attachments.ts'
import { startExecProcess } from '../operations/exec-process.ts'
import { followLog } from '../operations/follow-log.ts'
import { ProcessFinder } from '../operations/processes.ts'
import { runningProcess, signalTask } from '../operations/running-process.ts'
import type { TaskOperations } from '../operations/task-operations.ts'
import { UsageMeter } from '../operations/usage.ts'
import { commandInTask, effectiveMode, readProcessCheck } from './check-process.ts'
import type { ProcessCheck } from './check-process.ts'
import { canMount } from './launch-script.ts'
import type { EntryTools } from './launch-script.ts'

interface ProcessOperationsComponents {
  readonly clock: Clock
  readonly tools: EntryTools
}

export class ProcessOperations implements TaskOperations {
  readonly logReaders = new OpenReaders()
  readonly #finder = new ProcessFinder()
  readonly meter = new UsageMeter((pid) => this.#finder.inSession(pid))
  readonly #components: ProcessOperationsComponents
  readonly #pendingAttachments = new PendingAttachments()

  constructor(components: ProcessOperationsComponents) {
    this.#components = components
  }

  async exec(directory: string, request: ExecProcessRequest): Promise<ExecProcess> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    const settings = await readSettings(files)
    const { cwd = settings.cwd, streams, terminal } = request
    const { env, user } = await resolveExecUser(settings, await this.root(directory), request)
    const entry = { ...settings, argv: request.argv, cwd, env, user }
    const command = commandInTask(entry, this.#components.tools, { pid, directory })
    return startExecProcess(this.#components.clock, { ...command, streams, terminal })
  }

  async attach(directory: string): Promise<ProcessSession> {
    const files = new TaskFiles(directory)
    await runningProcess(files)
    return this.#follow(files)
  }

  attachAtStart(directory: string, signal: AbortSignal): Promise<ProcessSession> {
    return this.#pendingAttachments.waitForStart(directory, signal)
  }

  /**
   * Attaches the clients that are waiting for the task. Must be called just before the process
   * starts.
   */
  async onStart(directory: string): Promise<void> {
    this.meter.forget(directory)
    const files = new TaskFiles(directory)
    await this.#pendingAttachments.attachAll(directory, () => Promise.resolve(this.#follow(files)))
  }

  /** Does nothing, because supervised processes never have a terminal. */
  resize(): Promise<void> {
    return Promise.resolve()
  }

  signal(directory: string, signalNumber: number): Promise<void> {
    return signalTask(new TaskFiles(directory), signalNumber)
  }

  setFrozen(directory: string): Promise<void> {
    const { id } = new TaskFiles(directory)
    const reason = 'this node runs tasks without containers'
    const message = `cannot pause container ${id}: ${reason}`
    return Promise.reject(new SwarmError('UNAVAILABLE', message))
  }

  isFrozen(): Promise<boolean> {
    return Promise.resolve(false)
  }

  async processes(directory: string): Promise<readonly number[]> {
    return this.#finder.inSession((await runningProcess(new TaskFiles(directory))).pid)
  }

  usage(directory: string): Promise<ContainerUsage> {
    return this.meter.read(directory)
  }

  async root(directory: string): Promise<string> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    const isMounted = canMount(effectiveMode(await readSettings(files)))
    return isMounted ? `/proc/${pid}/root` : join(directory, 'rootfs')
  }

  #follow(files: TaskFiles): ProcessSession {
    return followLog({ clock: this.#components.clock, readers: this.logReaders }, files)
  }
}

async function readSettings(files: TaskFiles): Promise<ProcessCheck> {
  const entry = await readProcessCheck(files)
  if (entry !== undefined) return entry
  const advice = 'it was started by an older release of Skein and must be restarted first'
  throw new SwarmError('FAILED_PRECONDITION', `container ${files.id}: ${advice}`)
}

/** @throws INVALID_ARGUMENT if the image has no such user, or this node cannot switch to it */
async function resolveExecUser(
  settings: ProcessCheck,
  root: string,
  { env, user: name, isPrivileged, terminal }: ExecProcessRequest,
): Promise<Pick<ProcessCheck, 'env' | 'user'>> {
  const base = mergeEnvironment(terminal === undefined ? [] : ['TERM=xterm'], settings.env)
  if (name === undefined && !isPrivileged) {
    return { env: mergeEnvironment(base, env), user: settings.user }
  }
  const [passwd, group] = await Promise.all([
    readTextInRoot(root, '/etc/passwd'),
    readTextInRoot(root, '/etc/group'),
  ])
  const { uid, gid, home } = resolveUser({ user: name ?? '', groups: [], passwd, group })
  const canSwitchUser = ['chroot', 'copy'].includes(effectiveMode(settings))
  if (uid !== 0 && !canSwitchUser) {
    const reason = 'this node cannot switch users, because its daemon is not running as root'
    throw new SwarmError('INVALID_ARGUMENT', `user ${name}: ${reason}`)
  }
  return {
    env: mergeEnvironment(base, [`HOME=${home}`], env),
    user: uid === 0 ? undefined : { uid, gid },
  }
}
