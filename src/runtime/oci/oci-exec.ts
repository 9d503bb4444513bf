/**
 * Runs an exec process in a container through the OCI runtime's `exec`. It uses the container's own
 * `process` section, with the overrides from the request.
 */
import { readFileSync } from 'node:fs'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { EXIT_CODE_NOT_RUNNABLE } from '../operations/process-session.ts'
import type { ExecProcess, ExecProcessRequest } from '../operations/process-session.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { mergeEnvironment } from '../shared/command-line.ts'
import { hasErrno, readJsonFile } from '../../base/json-file.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { startExecProcess } from '../operations/exec-process.ts'
import { containerCapabilities } from './security/capabilities.ts'
import type { HostLimits } from './host-limits.ts'
import { runtimeJson } from './host-limits.ts'
import { runtimeCommand } from './runtime.ts'
import type { OciRuntime } from './runtime.ts'
import type { OciSpec } from './spec.ts'
import { resolveUser } from '../shared/user.ts'

/** Dependencies for starting an exec process. */
export interface ExecComponents {
  readonly clock: Clock
  readonly runtime: OciRuntime
  readonly host: HostLimits
}

interface RunningContainer {
  readonly files: TaskFiles
  /** PID of the init process. */
  readonly pid: number
}

/**
 * Starts an exec process.
 * @throws INVALID_ARGUMENT if the user is unknown, UNAVAILABLE
 */
export async function runInContainer(
  { clock, runtime, host }: ExecComponents,
  container: RunningContainer,
  request: ExecProcessRequest,
): Promise<ExecProcess> {
  const initSection = await readProcessSection(container.files)
  const section = await buildExecSection(initSection, container.pid, request)
  const capabilities = request.isPrivileged ? allCapabilities(host) : initSection['capabilities']
  // Keep the files on tmpfs, like the runtime's state: the environment may contain secrets.
  const parent = `${runtime.stateRoot}-execs`
  await mkdir(parent, { recursive: true, mode: 0o700 })
  const stateDirectory = await mkdtemp(join(parent, `${container.files.id}-`))
  const pidFile = join(stateDirectory, 'pid')
  const processFile = join(stateDirectory, 'process.json')
  await writeFile(processFile, runtimeJson({ ...section, capabilities }), { mode: 0o600 })
  const cleanUp = (): Promise<void> => rm(stateDirectory, { recursive: true, force: true })
  const args = ['--process', processFile, '--pid-file', pidFile, container.files.id]
  try {
    const execProcess = await startExecProcess(clock, {
      argv: runtimeCommand(runtime, 'exec', ...args),
      env: toolEnvironment(),
      streams: request.streams,
      terminal: request.terminal,
      pid: pidReader(pidFile),
    })
    const exitCode = execProcess.exitCode.then(async (code) => {
      // Each runtime has its own exit codes for a command that it could not run, so normalise them.
      const hasRun = execProcess.pid() !== undefined
      await cleanUp()
      return hasRun || code === NOT_FOUND ? code : EXIT_CODE_NOT_RUNNABLE
    })
    return { ...execProcess, exitCode }
  } catch (error) {
    await cleanUp()
    throw error
  }
}

/** The exit code that shells use for "command not found". */
const NOT_FOUND = 127

/**
 * Returns a function that reads the PID from `file`. It caches the PID, because the file is deleted
 * when the process exits.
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

async function buildExecSection(
  initSection: OciSpec['process'],
  pid: number,
  { argv, env, cwd, user: name, terminal }: ExecProcessRequest,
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
  const root = `/proc/${pid}/root`
  const [passwd, group] = await Promise.all([
    readTextInRoot(root, '/etc/passwd'),
    readTextInRoot(root, '/etc/group'),
  ])
  const { uid, gid, additionalGids, home } = resolveUser({ user: name, groups: [], passwd, group })
  const user = { uid, gid, additionalGids }
  return { ...common, user, env: mergeEnvironment(base, [`HOME=${home}`], env) }
}

function allCapabilities({ capabilities: available }: HostLimits): object {
  const all = containerCapabilities(['ALL'], [], available)
  return { bounding: all, effective: all, permitted: all, inheritable: [], ambient: [] }
}
