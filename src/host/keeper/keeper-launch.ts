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
import { KeeperLink } from './keeper-connection.ts'

const PROGRAM = `./build/native/skein-keeper-${machine()}`

/** Longest wait for a keeper to start, milliseconds. */
const TIMEOUT_MS = 5_000

/** Where systemd runs the machine: outside the daemon's unit, which may be ended with all in it. */
const SCOPE = ['systemd-run', '--scope', '--quiet', '--collect', '--slice=skein.slice']

/** Open sockets for the new keeper to hold: descriptors by name, such as `udp 10.0.0.1 53`. */
type InheritedSockets = ReadonlyMap<string, number>

interface Launch {
  readonly bytes: Uint8Array
  readonly scope: readonly string[]
  readonly path: string
  readonly sockets: InheritedSockets
}

/**
 * Starts a keeper from wherever a program may be run. It takes `path` over from any other keeper.
 * @throws UNAVAILABLE
 */
export async function launchKeeper(
  path: string,
  sockets: InheritedSockets = new Map(),
): Promise<KeeperLink> {
  let bytes: Uint8Array
  try {
    bytes = programBytes(PROGRAM)
  } catch (cause) {
    throw new SwarmError('UNAVAILABLE', 'the keeper was not built: no C compiler', { cause })
  }
  const faults: string[] = []
  const scopes = existsSync('/run/systemd/system') ? [SCOPE, []] : [[]]
  const places = ['/dev/shm', tmpdir(), dirname(path)]
  const inode = (): number | undefined => statSync(path, { throwIfNoEntry: false })?.ino
  const before = inode()
  for (const [scope, place] of scopes.flatMap((one) => places.map((two) => [one, two] as const))) {
    faults.push(await runFrom(place, { bytes, scope, path, sockets }).catch(errorText))
    const link = inode() === before ? undefined : await KeeperLink.connect(path)
    if (link !== undefined) return link
  }
  throw new SwarmError('UNAVAILABLE', `the keeper does not start: ${faults.join('; ')}`)
}

/** Runs a copy: an upgrade replaces the program while the keeper lives. */
async function runFrom(place: string, launch: Launch): Promise<string> {
  const { scope, path, sockets } = launch
  const directory = mkdtempSync(join(place, 'skein-'))
  try {
    const program = join(directory, 'skein-keeper')
    writeFileSync(program, launch.bytes, { mode: 0o700 })
    return await run([...scope, program, path, ...sockets.keys()], [...sockets.values()])
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

/** Resolves when the program closes its output, as it does once it listens; gives what it said. */
async function run(
  [file = '', ...words]: readonly string[],
  inherited: readonly number[],
): Promise<string> {
  const child = spawn(file, words, {
    detached: true,
    cwd: '/',
    env: toolEnvironment(),
    stdio: ['ignore', 'ignore', 'pipe', ...inherited],
  })
  const stderr = defined(child.stderr ?? undefined, 'a pipe')
  let said = ''
  stderr.on('data', (bytes: Buffer) => (said += bytes.toString()))
  child.once('error', (error) => (said += error.message))
  child.unref()
  await once(stderr, 'close', { signal: AbortSignal.timeout(TIMEOUT_MS) })
  return said.trim()
}
