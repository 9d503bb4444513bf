/**
 * One OCI runtime (crun or runc) as a command. Its state lives under `/run`: it is about processes,
 * and must be gone after a reboot.
 *
 * crun 1.8 refuses to create containers where cgroup v1 has a v2 tree with controllers beside it
 * ("hybrid"). Creating in a private mount namespace without that tree works, and changes nothing on
 * the host. Only `create` and `run` need it (measured: `start`, `kill`, `delete` do not look).
 */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { runCommand, runTool } from '../../host/run-command.ts'
import { findTool } from '../../host/find-tool.ts'
import type { TaskFiles } from '../shared/task-files.ts'

/** The extra cgroup tree that crun 1.8 stumbles over. */
const UNIFIED_TREE = '/sys/fs/cgroup/unified'

/** A runtime and how it is called. */
export interface OciRuntime {
  readonly name: 'crun' | 'runc'
  /** Absolute path. */
  readonly path: string
  /** Where the runtime keeps its state; on tmpfs. */
  readonly stateRoot: string
  /** Create containers in a mount namespace without the hybrid cgroup tree. */
  readonly hidesUnifiedTree: boolean
  /**
   * This host is a container itself, which may make namespaces, but neither cgroups nor keyrings
   * nor a new root by pivot_root(2). Then limits are not enforced. Only crun can do without.
   */
  readonly isNested: boolean
}

/** A command of the runtime, with the options that all of them need. */
export function runtimeCommand(runtime: OciRuntime, ...words: readonly string[]): string[] {
  return [runtime.path, ...globalOptions(runtime), ...words]
}

/** Options before the runtime's command. */
export function globalOptions({ stateRoot, isNested }: OciRuntime): string[] {
  return [`--root=${stateRoot}`, ...(isNested ? ['--cgroup-manager=disabled'] : [])]
}

/** Options of `create` and `run`; conmon's have the same names. */
export function createOptions({ isNested }: OciRuntime): string[] {
  return isNested ? ['--no-pivot', '--no-new-keyring'] : []
}

/** What the runtime says of a container. */
interface RuntimeState {
  readonly status: string
  readonly pid: number
}

/** The file in which a runtime keeps what it knows of a container; there as long as it does. */
const STATE_FILE = { crun: 'status', runc: 'state.json' } as const

/**
 * What {@link containerState} says of a container whose first process lives, without starting a
 * program: a node has hundreds when its daemon starts. Both runtimes keep a fifo as long as a
 * created container waits for its start. Undefined when the runtime has to be asked.
 * Source: crun `libcrun_get_container_state_string`, runc `Container.currentStatus`.
 */
export function livingState(runtime: OciRuntime, id: string): 'created' | 'running' | undefined {
  const directory = join(runtime.stateRoot, id)
  if (!existsSync(join(directory, STATE_FILE[runtime.name]))) return undefined
  return existsSync(join(directory, 'exec.fifo')) ? 'created' : 'running'
}

/**
 * `argv`, a command of the runtime, wrapped so that it can create containers here. What the host
 * unmounts goes there too, or its disk would be in use for as long as the command runs.
 */
export function wrapForCreate(runtime: OciRuntime, argv: readonly string[]): readonly string[] {
  if (!runtime.hidesUnifiedTree) return argv
  const unshare = findTool('unshare') ?? 'unshare'
  const script = `umount ${UNIFIED_TREE}; exec "$@"`
  return [unshare, '--mount', '--propagation', 'slave', 'sh', '-c', script, 'sh', ...argv]
}

/** Lets a created container run. @throws RUNTIME_FAILED */
export async function startContainer(runtime: OciRuntime, id: string): Promise<void> {
  await runTool(runtimeCommand(runtime, 'start', id))
}

/** Gives a running container other limits, in the OCI form. @throws RUNTIME_FAILED */
export async function limitContainer(
  runtime: OciRuntime,
  { id, directory }: Pick<TaskFiles, 'id' | 'directory'>,
  resources: object,
): Promise<void> {
  const path = join(directory, 'limits.json')
  await writeFile(path, JSON.stringify(resources))
  await runTool(runtimeCommand(runtime, 'update', '--resources', path, id))
}

/** Kills what is left of a container and forgets it, cgroup included. Unknown ones are no error. */
export async function deleteContainer(runtime: OciRuntime, id: string): Promise<void> {
  const result = await runCommand(runtimeCommand(runtime, 'delete', '--force', id))
  if (result.code === 0 || isUnknown(result.stderr)) return
  throw new SwarmError('RUNTIME_FAILED', `container ${id}: ${result.stderr.trim()}`)
}

/** The runtime's view of a container; undefined when it knows none. */
export async function containerState(
  runtime: OciRuntime,
  id: string,
): Promise<RuntimeState | undefined> {
  const result = await runCommand(runtimeCommand(runtime, 'state', id))
  if (result.code !== 0) {
    if (isUnknown(result.stderr)) return undefined
    throw new SwarmError('RUNTIME_FAILED', `container ${id}: ${result.stderr.trim()}`)
  }
  const state: unknown = JSON.parse(result.stdout)
  if (typeof state !== 'object' || state === null) return undefined
  if (!('status' in state) || typeof state.status !== 'string') return undefined
  const pid = 'pid' in state && typeof state.pid === 'number' ? state.pid : 0
  return { status: state.status, pid }
}

function isUnknown(words: string): boolean {
  return /does not exist|No such file or directory|not found/i.test(words)
}
