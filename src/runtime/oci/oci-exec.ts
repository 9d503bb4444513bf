/**
 * Runs an exec process in a container through the OCI runtime's `exec`. It uses the container's own
 * `process` section, with the overrides from the request.
 */
import { readFileSync } from 'node:fs'
import { mkdir, mkdtemp, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { stripVTControlCharacters } from 'node:util'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError, hasErrno } from '../../base/errors.ts'
import { lastLogMessage } from '../../formats/start-failure.ts'
import type { ExecProcess, ExecProcessRequest } from '../operations/process-session.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { mergeEnvironment } from '../shared/command-line.ts'
import { readJsonFile, readTextFile } from '../../base/json-file.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { connectTerminal, startExecProcess } from '../operations/exec-process.ts'
import { ConsoleSocket, type Terminal } from '../operations/terminal.ts'
import { containerCapabilities } from './security/capabilities.ts'
import { explainStartFailure } from './command-problem.ts'
import type { ContainerAccess } from './container-access.ts'
import { runtimeJson, type HostLimits } from './host-limits.ts'
import { runtimeCommand, type OciRuntime } from './runtime.ts'
import type { OciSpec } from './spec.ts'
import { resolveUser, readUserFiles } from '../shared/user.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** How often to look for the PID file of a process that is starting. */
const START_POLL_MS = 5

/** Dependencies for starting an exec process. */
export interface ExecComponents {
  readonly clock: Clock
  readonly runtime: OciRuntime
  readonly host: HostLimits
  readonly access: ContainerAccess
}

interface RunningContainer {
  readonly files: TaskFiles
  /** PID of the init process. */
  readonly pid: number
}

/**
 * Starts an exec process, and resolves once it is running.
 * @throws INVALID_ARGUMENT if the user is unknown, RUNTIME_FAILED, UNAVAILABLE
 */
export async function runInContainer(
  { clock, runtime, host, access }: ExecComponents,
  container: RunningContainer,
  request: ExecProcessRequest,
): Promise<ExecProcess> {
  const root = await access.root(container.files, container.pid)
  const section = await execSection({ files: container.files, root, host }, request)
  // Keep the files on tmpfs, like the runtime's state: the environment may contain secrets.
  const parent = `${runtime.stateRoot}-execs`
  await mkdir(parent, { recursive: true, mode: 0o700 })
  const stateDirectory = await mkdtemp(join(parent, `${container.files.id}-`))
  const processFile = join(stateDirectory, 'process.json')
  try {
    await writeFile(processFile, runtimeJson(section), { mode: 0o600 })
    const args = ['--process', processFile, container.files.id]
    const exec = await runExec({ clock, runtime }, { stateDirectory, args }, request)
    if (typeof exec !== 'string') return exec
    const reason = await explainStartFailure(exec, section, { root })
    throw new SwarmError('RUNTIME_FAILED', `OCI runtime exec failed: ${reason}`)
  } finally {
    // Do not wait for the process to exit: it may outlive the daemon.
    await removeTree(stateDirectory)
  }
}

/**
 * Runs the runtime's `exec`. A terminal is taken from crun through a console socket, because crun's
 * own relay misses the last output of a process that exits quickly. runc relays all of it, and
 * accepts a console socket only with `--detach`, which loses the exit code.
 * @returns the process, or the runtime's reason for not starting it
 */
async function runExec(
  { clock, runtime }: Pick<ExecComponents, 'clock' | 'runtime'>,
  { stateDirectory, args }: { readonly stateDirectory: string; readonly args: readonly string[] },
  { streams, terminal: size }: ExecProcessRequest,
): Promise<ExecProcess | string> {
  const pidFile = join(stateDirectory, 'pid')
  const logFile = join(stateDirectory, 'log.json')
  const usesSocket = size !== undefined && runtime.name === 'crun'
  using socket = usesSocket ? new ConsoleSocket(join(stateDirectory, 'console')) : undefined
  const logOptions = [`--log=${logFile}`, '--log-format=json']
  const options = ['--pid-file', pidFile, ...(socket ? ['--console-socket', socket.path] : [])]
  const exec = await startExecProcess(clock, {
    argv: runtimeCommand(runtime, ...logOptions, 'exec', ...options, ...args),
    env: toolEnvironment(),
    pid: pidReader(pidFile),
    ...(usesSocket ? { streams: 'none' } : { streams, terminal: size }),
  })
  const isRunning = await hasStarted(clock, exec)
  // crun sends the terminal before it writes the PID file.
  const terminal = socket?.receive()
  if (isRunning && !usesSocket) return exec
  if (isRunning && terminal !== undefined) return connectTerminal(clock, terminal, exec)
  exec.hangUp()
  const printed = terminal && readErrorAndClose(terminal)
  const logged = lastLogMessage((await readTextFile(logFile)) ?? '')
  return printed || logged || `${runtime.name} gave no reason`
}

/** Waits until the runtime has started the command, or has exited without starting it. */
async function hasStarted(clock: Clock, exec: ExecProcess): Promise<boolean> {
  const exited = exec.exitCode.then(() => true)
  for (let hasExited = false; !hasExited && exec.pid() === undefined;) {
    hasExited = await Promise.race([exited, delay(clock, START_POLL_MS).then(() => false)])
  }
  return exec.pid() !== undefined
}

/** Returns the error that crun printed, in colour, on the terminal of a process that failed. */
function readErrorAndClose(terminal: Terminal): string {
  const printed = Buffer.concat([...terminal.readRemaining()]).toString()
  terminal.output.destroy()
  return stripVTControlCharacters(printed).trim()
}

/**
 * Returns a function that reads the PID from `file`. It caches the PID, because the file is deleted
 * once the process has started.
 */
function pidReader(file: string): () => number | undefined {
  let cachedPid: number | undefined
  return () => {
    if (cachedPid !== undefined) return cachedPid
    try {
      const pid = Number.parseInt(readFileSync(file, 'latin1'), 10)
      if (pid > 1) cachedPid = pid
    } catch (error) {
      if (!hasErrno(error, 'ENOENT')) throw error
    }
    return cachedPid
  }
}

/**
 * Reads the `process` section of the container's init process.
 * @throws FAILED_PRECONDITION
 */
export async function readProcessSection(files: TaskFiles): Promise<OciSpec['process']> {
  const spec = await readJsonFile(join(files.directory, 'config.json'))
  if (spec !== undefined) return (spec as OciSpec).process
  throw new SwarmError('FAILED_PRECONDITION', `container ${files.id} is not running`)
}

/** Returns the `process` section of an exec process. Its user is looked up in `root`. */
export async function execSection(
  {
    files,
    root,
    host,
  }: { readonly files: TaskFiles; readonly root: string; readonly host: HostLimits },
  request: ExecProcessRequest,
): Promise<OciSpec['process']> {
  const initSection = await readProcessSection(files)
  const section = await buildExecSection(initSection, root, request)
  return request.isPrivileged ? { ...section, capabilities: allCapabilities(host) } : section
}

async function buildExecSection(
  initSection: OciSpec['process'],
  root: string,
  { argv, env, cwd, user: name, groups = [], terminal }: ExecProcessRequest,
): Promise<OciSpec['process']> {
  const hasTerminal = terminal !== undefined
  const base = mergeEnvironment(hasTerminal ? ['TERM=xterm'] : [], initSection.env)
  // Without `consoleSize`, runc sets the terminal size only after the process has started.
  const size = hasTerminal
    ? { consoleSize: { height: terminal.rows, width: terminal.columns } }
    : {}
  const common = {
    ...initSection,
    ...size,
    terminal: hasTerminal,
    args: argv,
    cwd: cwd ?? initSection['cwd'],
  }
  if (name === undefined) return { ...common, env: mergeEnvironment(base, env) }
  const { passwd, group } = await readUserFiles(root)
  const { home, ...user } = resolveUser({ user: name, groups, passwd, group })
  // HOME follows the user, unless the container or its image sets another directory.
  const initUid = String((initSection['user'] as { readonly uid: number }).uid)
  const initHome = resolveUser({ user: initUid, groups: [], passwd, group }).home
  const homeEntry = base.includes(`HOME=${initHome}`) ? [`HOME=${home}`] : []
  return { ...common, user, env: mergeEnvironment(base, homeEntry, env) }
}

function allCapabilities({ capabilities: available }: HostLimits): object {
  const all = containerCapabilities(['ALL'], [], available)
  return { bounding: all, effective: all, permitted: all, inheritable: [], ambient: [] }
}
