/**
 * Wraps the command line of an OCI runtime such as crun. The runtime's state is kept under
 * `/run`, because it describes processes and must not survive a reboot.
 *
 * crun 1.8 refuses to create containers on "hybrid" hosts, where cgroup v1 coexists with a v2 tree
 * that has controllers. The workaround is to create the container in a separate mount namespace
 * without that tree, which does not affect the host. Only `create` and `run` need it; in tests,
 * `start`, `kill` and `delete` worked without it.
 */
import {
  closeSync,
  constants,
  existsSync,
  openSync,
  readdirSync,
  unlinkSync,
  writeSync,
} from 'node:fs'
import { join } from 'node:path'
import { SwarmError, hasErrno } from '../../base/errors.ts'
import { runCommand, runTool } from '../../host/run-command.ts'
import { HIDE_UNIFIED_TREE } from '../../host/hybrid-cgroups.ts'
import { findTool } from '../../host/find-tool.ts'
import { CGROUP_ROOT } from '../../host/mount-table.ts'

/** Directory for runtime state. It is on tmpfs on every distribution. */
export const RUNTIME_STATE_ROOT = '/run/skein'

/** A runtime and the settings for invoking it. */
export interface OciRuntime {
  /** `crun`, `runc` or `runsc` if the program is one of them, whatever its file is called. */
  readonly name: string
  /** Absolute path. */
  readonly path: string
  /** Further options that precede the subcommand. */
  readonly args?: readonly string[]
  /** The runtime's state directory, on tmpfs. */
  readonly stateRoot: string
  /** Whether to create containers in a mount namespace without the hybrid host's cgroup v2 tree. */
  readonly hidesUnifiedTree: boolean
  /**
   * Whether the host is itself a container that can create namespaces, but cannot create cgroups or
   * keyrings or call pivot_root(2). Limits are not enforced in this mode, and only crun supports
   * it.
   */
  readonly isNested: boolean
}

/** Builds a runtime command line, including the global options. */
export function runtimeCommand(runtime: OciRuntime, ...args: readonly string[]): string[] {
  return [runtime.path, ...globalOptions(runtime), ...args]
}

/** Returns the options that precede the runtime's subcommand. */
export function globalOptions({ args = [], stateRoot, isNested }: OciRuntime): string[] {
  return [...args, `--root=${stateRoot}`, ...(isNested ? ['--cgroup-manager=disabled'] : [])]
}

/** Returns the options for `create` and `run`. conmon accepts them under the same names. */
export function createOptions({ isNested }: OciRuntime): string[] {
  return isNested ? ['--no-pivot', '--no-new-keyring'] : []
}

/** A container's state as the runtime reports it. */
interface RuntimeState {
  readonly status: string
  readonly pid: number
}

/** The runtime's per-container state file. It exists until the container is deleted. */
const STATE_FILES = new Map([
  ['crun', 'status'],
  ['runc', 'state.json'],
])
/** Both runtimes keep this FIFO next to the state file until a created container starts. */
const START_FIFO = 'exec.fifo'

/**
 * Returns what {@link containerState} would report for a container whose init process is alive, but
 * without spawning the runtime: a starting daemon may have to inspect hundreds of containers.
 * Returns undefined if the runtime must be queried. Source: crun
 * `libcrun_get_container_state_string`, runc `Container.currentStatus`.
 */
export function liveState(runtime: OciRuntime, id: string): 'created' | 'running' | undefined {
  const directory = join(runtime.stateRoot, id)
  const stateFile = STATE_FILES.get(runtime.name)
  // A runtime that has been uninstalled cannot be queried, but its containers keep running.
  if (stateFile === undefined) return existsSync(runtime.path) ? undefined : 'running'
  if (!existsSync(join(directory, stateFile))) return undefined
  return existsSync(join(directory, START_FIFO)) ? 'created' : 'running'
}

/**
 * Wraps the runtime command `argv` so that it can create containers on this host. The mount must
 * not reach the host, so the new namespace is a slave. Shared binds need the host's propagation
 * instead, and then only the cgroup tree is made a slave, which takes one more program.
 */
export function wrapForCreate(
  runtime: OciRuntime,
  argv: readonly string[],
  hasSharedBinds: boolean,
): readonly string[] {
  if (!runtime.hidesUnifiedTree) return argv
  const unshare = findTool('unshare') ?? 'unshare'
  const hide = `${HIDE_UNIFIED_TREE}; exec "$@"`
  const [propagation, script] = hasSharedBinds
    ? ['unchanged', `mount --make-rslave ${CGROUP_ROOT} && ${hide}`]
    : ['slave', hide]
  return [unshare, '--mount', '--propagation', propagation, 'sh', '-c', script, 'sh', ...argv]
}

/**
 * Starts a created container.
 * @throws RUNTIME_FAILED
 */
export async function startContainer(runtime: OciRuntime, id: string): Promise<void> {
  if (runtime.name === 'crun' && signalStart(join(runtime.stateRoot, id, START_FIFO))) return
  await runTool(runtimeCommand(runtime, 'start', id))
}

/**
 * Does what `crun start` does for a container without hooks, which saves a tenth of the CPU time
 * that a task needs to start. Returns false if no process is waiting on the FIFO, so that crun can
 * report why. Source: crun `libcrun_status_write_exec_fifo`.
 */
function signalStart(fifo: string): boolean {
  let descriptor: number | undefined
  try {
    descriptor = openSync(fifo, constants.O_WRONLY | constants.O_NONBLOCK)
    writeSync(descriptor, '\0')
    unlinkSync(fifo)
    return true
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ENXIO', 'EPIPE')) return false
    throw error
  } finally {
    if (descriptor !== undefined) closeSync(descriptor)
  }
}

/** Kills and deletes a container, including its cgroup. Does nothing if it does not exist. */
export async function deleteContainer(runtime: OciRuntime, id: string): Promise<void> {
  await runIfExists(runtime, ['delete', '--force'], id)
}

/** Queries the runtime for a container's state. Returns undefined if it does not exist. */
export async function containerState(
  runtime: OciRuntime,
  id: string,
): Promise<RuntimeState | undefined> {
  const output = await runIfExists(runtime, ['state'], id)
  if (output === undefined) return undefined
  const state: unknown = JSON.parse(output)
  if (typeof state !== 'object' || state === null) return undefined
  if (!('status' in state) || typeof state.status !== 'string') return undefined
  const pid = 'pid' in state && typeof state.pid === 'number' ? state.pid : 0
  return { status: state.status, pid }
}

/**
 * Runs a command on a container and returns its output, or undefined if there is no such container.
 * A runtime that has a wrong option, or cannot be executed at all, must not keep a task that it
 * never created from being removed.
 */
async function runIfExists(
  runtime: OciRuntime,
  args: readonly string[],
  id: string,
): Promise<string | undefined> {
  if (!existsSync(runtime.path)) return undefined
  try {
    const { code, stdout, stderr } = await runCommand(runtimeCommand(runtime, ...args, id))
    if (code === 0) return stdout
    if (isNotFoundError(stderr)) return undefined
    throw new SwarmError('RUNTIME_FAILED', `container ${id}: ${stderr.trim()}`)
  } catch (error) {
    if (hasState(runtime, id)) throw error
    return undefined
  }
}

function hasState({ stateRoot }: OciRuntime, id: string): boolean {
  return existsSync(stateRoot) && readdirSync(stateRoot).some((name) => name.includes(id))
}

function isNotFoundError(stderr: string): boolean {
  return /does not exist|No such file or directory|not found/i.test(stderr)
}
