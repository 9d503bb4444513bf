/** The capabilities of supervised processes. */
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
} from '../operations/process-session.ts'
import { mergeEnvironment } from '../shared/command-line.ts'
import type {
  AttachCapability,
  CheckOptions,
  CopyCapability,
  ExecCapability,
  StatsCapability,
} from '../capabilities.ts'
import type { CheckResult } from '../executor.ts'
import type { TaskLogs } from '../output/task-logs.ts'
import { resolveUser, readUserFiles } from '../shared/user.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { PendingAttachments } from '../operations/pending-attachments.ts'
import { startExecProcess } from '../operations/exec-process.ts'
import { ProcessFinder } from '../operations/processes.ts'
import { runningProcess } from '../operations/running-process.ts'
import { UsageMeter } from '../operations/usage.ts'
import {
  commandInTask,
  effectiveMode,
  readProcessCheck,
  runProcessHealthCheck,
  type ProcessCheck,
} from './check-process.ts'
import { canMount, type EntryTools } from './launch-script.ts'

interface ProcessOperationsComponents {
  readonly clock: Clock
  readonly tools: EntryTools
  readonly logs: TaskLogs
}

export class ProcessOperations
  implements ExecCapability, AttachCapability, StatsCapability, CopyCapability
{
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

  check(directory: string, options: CheckOptions): Promise<CheckResult> {
    return runProcessHealthCheck(this.#components, new TaskFiles(directory), options)
  }

  async attach(directory: string): Promise<ProcessSession> {
    await runningProcess(new TaskFiles(directory))
    return this.#components.logs.follow(directory)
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
    const { logs } = this.#components
    await this.#pendingAttachments.attachAll(directory, () =>
      Promise.resolve(logs.follow(directory)),
    )
  }

  /** Does nothing, because supervised processes never have a terminal. */
  resize(): Promise<void> {
    return Promise.resolve()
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
  const { passwd, group } = await readUserFiles(root)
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
