/** Starts a keeper process (`native/keeper/`). */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { machine, tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { defined } from '../../base/assert.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import { programBytes } from '../program-files.ts'
import { toolEnvironment } from '../run-command.ts'
import { SHUTDOWN_UNIT, TASK_SLICE } from '../unit-names.ts'
import { KeeperConnection } from './keeper-connection.ts'

const PROGRAM = `./build/native/skein-keeper-${machine()}`

/** Timeout for a keeper to start. */
const TIMEOUT_MS = 5_000

/**
 * Under systemd the keeper gets its own scope, so that it survives when the daemon's unit stops.
 * At shutdown it outlives the tasks, which need its DNS and its deadlines until they have ended.
 */
export const SCOPE = [
  ...'systemd-run --scope --quiet --collect'.split(' '),
  `--slice=${TASK_SLICE}`,
  `--property=Before=${SHUTDOWN_UNIT}`,
]

/** Open sockets for the new keeper to hold: descriptors by name, such as `udp 10.0.0.1 53`. */
type InheritedSockets = ReadonlyMap<string, number>

interface LaunchOptions {
  readonly bytes: Uint8Array
  readonly scope: readonly string[]
  readonly path: string
  readonly sockets: InheritedSockets
}

/**
 * Starts a keeper, using the first candidate directory that allows programs to be executed. The new
 * keeper takes over `path` from any other keeper.
 * @throws UNAVAILABLE
 */
export async function launchKeeper(
  path: string,
  sockets: InheritedSockets = new Map(),
): Promise<KeeperConnection> {
  const bytes = keeperProgram()
  const errors: string[] = []
  const scopes = existsSync('/run/systemd/system') ? [SCOPE, []] : [[]]
  const parents = ['/dev/shm', tmpdir(), dirname(path)]
  const inode = (): number | undefined => statSync(path, { throwIfNoEntry: false })?.ino
  const before = inode()
  for (const [scope, parent] of scopes.flatMap((prefix) =>
    parents.map((directory) => [prefix, directory] as const),
  )) {
    errors.push(await runFrom(parent, { bytes, scope, path, sockets }).catch(errorText))
    const connection = inode() === before ? undefined : await KeeperConnection.connect(path)
    if (connection !== undefined) return connection
  }
  throw new SwarmError('UNAVAILABLE', `the keeper failed to start: ${errors.join('; ')}`)
}

/** Returns the keeper's executable. @throws UNAVAILABLE */
export function keeperProgram(): Uint8Array {
  try {
    return programBytes(PROGRAM)
  } catch (cause) {
    const message = 'the keeper was not built because no C compiler was found'
    throw new SwarmError('UNAVAILABLE', message, { cause })
  }
}

/** Runs a copy of the program, because an upgrade replaces the original while the keeper runs. */
async function runFrom(parent: string, launch: LaunchOptions): Promise<string> {
  const { scope, path, sockets } = launch
  const directory = mkdtempSync(join(parent, 'skein-'))
  try {
    const program = join(directory, 'skein-keeper')
    writeFileSync(program, launch.bytes, { mode: 0o700 })
    return await run([...scope, program, path, ...sockets.keys()], [...sockets.values()])
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

/**
 * Runs the program and resolves to its error output once it closes that stream, which a keeper does
 * as soon as it is listening.
 */
async function run(
  [file = '', ...args]: readonly string[],
  inherited: readonly number[],
): Promise<string> {
  const child = spawn(file, args, {
    detached: true,
    cwd: '/',
    env: toolEnvironment(),
    stdio: ['ignore', 'ignore', 'pipe', ...inherited],
  })
  const stderr = defined(child.stderr ?? undefined, 'a pipe')
  let output = ''
  stderr.on('data', (bytes: Buffer) => (output += bytes.toString()))
  child.once('error', (error) => (output += error.message))
  child.unref()
  await once(stderr, 'close', { signal: AbortSignal.timeout(TIMEOUT_MS) })
  return output.trim()
}
