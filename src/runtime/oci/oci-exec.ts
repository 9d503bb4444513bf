/**
 * A program beside a container's first one: `exec` of the OCI runtime, with the container's own
 * process section but for what was asked.
 */
import { readFileSync } from 'node:fs'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { NOT_RUNNABLE } from '../operations/process-session.ts'
import type { ExtraProgram, ExtraProgramRequest } from '../operations/process-session.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { mergeEnvironment } from '../shared/command-line.ts'
import { hasErrno, readJsonFile } from '../../base/json-file.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { startProgram } from '../operations/exec-process.ts'
import { containerCapabilities } from './security/capabilities.ts'
import type { HostLimits } from './host-limits.ts'
import { runtimeJson } from './host-limits.ts'
import { runtimeCommand } from './runtime.ts'
import type { OciRuntime } from './runtime.ts'
import type { OciSpec } from './spec.ts'
import { resolveUser } from '../shared/user.ts'

/** What starting one takes. */
export interface ExtraProgramParts {
  readonly clock: Clock
  readonly runtime: OciRuntime
  readonly host: HostLimits
}

/** The container that it is for. */
interface RunningContainer {
  readonly files: TaskFiles
  /** Of its first process. */
  readonly pid: number
}

/** Starts one. @throws INVALID_ARGUMENT an unknown user; UNAVAILABLE */
export async function runInContainer(
  { clock, runtime, host }: ExtraProgramParts,
  container: RunningContainer,
  request: ExtraProgramRequest,
): Promise<ExtraProgram> {
  const own = await processOf(container.files)
  const section = await sectionFor(own, container.pid, request)
  const capabilities = request.isPrivileged ? allCapabilities(host) : own['capabilities']
  // In memory, as the runtime's state: the environment may hold secrets.
  const parent = `${runtime.stateRoot}-execs`
  await mkdir(parent, { recursive: true, mode: 0o700 })
  const place = await mkdtemp(join(parent, `${container.files.id}-`))
  const pidFile = join(place, 'pid')
  const processFile = join(place, 'process.json')
  await writeFile(processFile, runtimeJson({ ...section, capabilities }), { mode: 0o600 })
  const forget = (): Promise<void> => rm(place, { recursive: true, force: true })
  const words = ['--process', processFile, '--pid-file', pidFile, container.files.id]
  try {
    const program = await startProgram(clock, {
      argv: runtimeCommand(runtime, 'exec', ...words),
      env: toolEnvironment(),
      streams: request.streams,
      terminal: request.terminal,
      pid: pidReader(pidFile),
    })
    const exitCode = program.exitCode.then(async (code) => {
      // The runtime has codes of its own for what it could not run.
      const hasRun = program.pid() !== undefined
      await forget()
      return hasRun || code === NOT_FOUND ? code : NOT_RUNNABLE
    })
    return { ...program, exitCode }
  } catch (error) {
    await forget()
    throw error
  }
}

/** Of shells: the program is not there. */
const NOT_FOUND = 127

/** Remembers what it has read: the file goes with the program. */
function pidReader(file: string): () => number | undefined {
  let known: number | undefined
  return () => {
    if (known !== undefined) return known
    try {
      const pid = Number.parseInt(readFileSync(file, 'latin1'), 10)
      if (pid > 1) known = pid
    } catch (error) {
      if (!hasErrno(error, 'ENOENT')) throw error
    }
    return known
  }
}

/** What its first program runs as. @throws FAILED_PRECONDITION */
export async function processOf(files: TaskFiles): Promise<OciSpec['process']> {
  const spec = await readJsonFile(join(files.directory, 'config.json'))
  if (spec !== undefined) return (spec as OciSpec).process
  throw new SwarmError('FAILED_PRECONDITION', `container ${files.id} is not running`)
}

async function sectionFor(
  own: OciSpec['process'],
  pid: number,
  { argv, env, cwd, user: name, terminal }: ExtraProgramRequest,
): Promise<OciSpec['process']> {
  const hasTerminal = terminal !== undefined
  const base = mergeEnvironment(hasTerminal ? ['TERM=xterm'] : [], own.env)
  // Else runc sets the size only when the program runs already.
  const size = hasTerminal
    ? { consoleSize: { height: terminal.rows, width: terminal.columns } }
    : {}
  const common = { ...own, ...size, terminal: hasTerminal, args: argv, cwd: cwd ?? own['cwd'] }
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
