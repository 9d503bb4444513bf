/**
 * Runs Buildah with its own storage and configuration, one command at a time.
 *
 * Each command is the init process of new PID and mount namespaces, and is killed when the daemon
 * dies. However it ends, the kernel therefore removes all its processes and mounts.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Duplex } from 'node:stream'
import { SwarmError, isSwarmError } from '../../../base/errors.ts'
import { readTextFile } from '../../../base/json-file.ts'
import { findTool } from '../../../host/find-tool.ts'
import { HIDE_UNIFIED_TREE } from '../../../host/hybrid-cgroups.ts'
import { openMounter } from '../../../host/mount.ts'
import { toolEnvironment } from '../../../host/run-command.ts'
import { canOverlayIn } from '../../../runtime/oci/overlay.ts'
import { removeBuildCgroup } from './cgroup.ts'
import { CAPABILITIES } from './confinement.ts'
import { findBuildah, type Installation } from './installation.ts'
import { HOOK_DESCRIPTOR, runtimeScript, serveHooks, type RuntimeHooks } from './runtime-hooks.ts'
import { BuildahStorage } from './storage.ts'
import { removeTree } from '../../../host/files/tree-removal.ts'

/**
 * Runs inside the namespaces. When memory runs out, the kernel must kill the build rather than the
 * daemon, whose protection it would otherwise inherit. Buildah syncs its blob cache and its runtime
 * state many times in each step, so both are on a tmpfs. crun 1.8 rejects hosts that have a cgroup
 * v2 tree as well as v1. `ulimit -f` counts in blocks. The data directory may be mounted `noexec`.
 */
const SETUP_SCRIPT = `
  echo 1000 > /proc/self/oom_score_adj
  mount -t tmpfs -o mode=700 tmpfs "$HOME/state" || exit
  cp "$HOME/runtime.sh" "$HOME/state" || exit
  cache=/var/lib/containers/cache
  { { [ -d $cache ] || mkdir -p $cache; } && mount -t tmpfs tmpfs $cache; } 2> /dev/null
  if [ -d /sys/fs/cgroup/unified ] && ! command -v runc > /dev/null; then
    ${HIDE_UNIFIED_TREE}
  fi
  [ "$1" = none ] || ulimit -f "$1"
  shift
  exec "$@"`
const ULIMIT_BLOCK_BYTES = 512

const NAMESPACES = '--pid --fork --kill-child --mount --propagation slave --mount-proc'.split(' ')
/** The arguments of setpriv(1), up to those of the script. */
const CONFINED = ['--pdeathsig', 'KILL', 'unshare', ...NAMESPACES, 'sh', '-c', SETUP_SCRIPT, 'sh']

/**
 * Buildah refuses to start without netavark, although it runs that program only to connect a step
 * to a network of its own, which Skein never asks for. It gets this script instead.
 */
const UNUSED_NETAVARK = `#!/bin/sh
echo '{"error": "a RUN step can only use the network of the node, or none"}'
exit 1
`

/** The variables that `ADD URL` needs on a node behind a proxy. RUN steps do not get them. */
const PROXY_VARIABLES = /^(?:https?|no)_proxy$/i

/** The start of the name of the directory in which Buildah keeps `RUN --mount=type=cache`. */
const CACHE_MOUNTS = 'buildah-cache'

/** How much of the end of Buildah's error output is kept for the error message. */
const ERROR_CHARACTERS_MAX = 8192

/** Buildah's last message after a failed build. It is reported as the error, not as output. */
const FINAL_ERROR = /^Error: (?:building at STEP|resolving step|parsing main Dockerfile)/

interface RunOptions {
  readonly signal?: AbortSignal
  /** Receives each line of standard output and standard error, with its line ending. */
  readonly onLine?: (line: string) => void
  /** The size that no file may exceed. */
  readonly fileBytesMax?: number
  /** Required for a command that runs steps. */
  readonly hooks?: RuntimeHooks
}

export class Buildah {
  readonly storage: BuildahStorage
  readonly directory: string
  #installation: Installation | undefined

  private constructor(directory: string, storage: BuildahStorage) {
    this.directory = directory
    this.storage = storage
  }

  static async open(directory: string): Promise<Buildah> {
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const root = join(directory, 'storage')
    const usesOverlay = existsSync(root)
      ? !existsSync(join(root, 'vfs'))
      : await canOverlayIn(directory, await openMounter())
    return new Buildah(directory, new BuildahStorage(root, usesOverlay ? 'overlay' : 'vfs'))
  }

  /** Looks for Buildah again, so that an upgrade takes effect. @throws FAILED_PRECONDITION */
  async installation(): Promise<Installation> {
    this.#installation = await findBuildah(this.#installation)
    return this.#installation
  }

  /** @throws RUNTIME_FAILED with Buildah's message; the signal's reason */
  async run(args: readonly string[], options: RunOptions = {}): Promise<void> {
    const { signal, onLine, fileBytesMax, hooks } = options
    const { path } = await this.installation()
    const env = await this.#prepareEnvironment()
    const blocks =
      fileBytesMax === undefined ? 'none' : Math.ceil(fileBytesMax / ULIMIT_BLOCK_BYTES)
    const argv = [...CONFINED, String(blocks), path, ...this.#globalOptions(), ...args]
    signal?.throwIfAborted()
    const unused = Array.from({ length: HOOK_DESCRIPTOR - 3 }, () => 'ignore' as const)
    const child = spawn('setpriv', argv, {
      env,
      cwd: '/',
      stdio: ['ignore', 'pipe', 'pipe', ...unused, hooks ? 'pipe' : 'ignore'],
      detached: true,
    })
    const kill = (): void => void killInit(child)
    signal?.addEventListener('abort', kill)
    try {
      let errors = ''
      let hasFailed = false
      readLines(child.stdout as Duplex, (line) => onLine?.(line))
      readLines(child.stderr as Duplex, (line) => {
        errors = (errors + line).slice(-ERROR_CHARACTERS_MAX)
        hasFailed ||= FINAL_ERROR.test(line)
        if (!hasFailed) onLine?.(line)
      })
      const hookFailure = new AbortController()
      const onHookError = (error: unknown): void => {
        hookFailure.abort(error)
        kill()
      }
      const socket = child.stdio.at(HOOK_DESCRIPTOR) as Duplex
      const served =
        hooks &&
        serveHooks(socket.on('error', onHookError), child.pid ?? 0, hooks).catch(onHookError)
      const [code] = (await once(child, 'close')) as [number | null]
      await served
      signal?.throwIfAborted()
      hookFailure.signal.throwIfAborted()
      if (code !== 0) throw new SwarmError('RUNTIME_FAILED', failureText(code, errors))
    } finally {
      signal?.removeEventListener('abort', kill)
    }
  }

  /** Removes what an interrupted command left in the storage, and all temporary files. */
  async cleanUp(): Promise<void> {
    await removeTree(join(this.directory, 'run'))
    for (const path of await this.#temporaryFiles())
      if (!isCacheMounts(path)) await removeTree(path)
    await removeBuildCgroup(this.directory)
    if (await this.storage.hasContainers()) await this.run(['rm', '--all'])
  }

  /** Removes images in order. Buildah also removes the parents that are left without children. */
  async removeImages(ids: readonly string[]): Promise<void> {
    if (ids.length === 0) return
    try {
      await this.run(['rmi', ...ids])
    } catch (error) {
      // Buildah reports such a parent as unknown when its own turn comes.
      const remaining = await this.storage.images()
      if (!isSwarmError(error, 'RUNTIME_FAILED') || ids.every((id) => remaining.has(id)))
        throw error
    }
  }

  /** Returns the directories that hold the contents of cache mounts. */
  async cacheMounts(): Promise<readonly string[]> {
    return (await this.#temporaryFiles()).filter(isCacheMounts)
  }

  /** Deletes all images and cache mounts. It works on a full disk, and without Buildah. */
  async erase(): Promise<void> {
    for (const name of ['storage', 'run', 'tmp']) await removeTree(join(this.directory, name))
  }

  async #temporaryFiles(): Promise<readonly string[]> {
    const directory = join(this.directory, 'tmp')
    const names = existsSync(directory) ? await readdir(directory) : []
    return names.map((name) => join(directory, name))
  }

  #globalOptions(): readonly string[] {
    return [
      `--root=${this.storage.directory}`,
      `--runroot=${join(this.directory, 'run', 'state')}`,
      `--storage-driver=${this.storage.driver}`,
      '--cgroup-manager=cgroupfs',
      '--log-level=error',
    ]
  }

  /** Replaces the host's configuration files, so that a build is the same on every node. */
  async #prepareEnvironment(): Promise<Record<string, string>> {
    const [run, tmp] = [join(this.directory, 'run'), join(this.directory, 'tmp')]
    for (const path of [join(run, 'state'), tmp]) await mkdir(path, { recursive: true })
    await writeFile(join(run, 'netavark'), UNUSED_NETAVARK, { mode: 0o700 })
    // runc comes first because it works with every cgroup layout.
    const script = runtimeScript(findTool('runc') ?? 'crun')
    await writeFile(join(run, 'runtime.sh'), script, { mode: 0o700 })
    const files = {
      CONTAINERS_CONF: [
        '[containers]',
        `default_capabilities = ${JSON.stringify(CAPABILITIES)}`,
        'default_sysctls = []',
        '[engine]',
        `helper_binaries_dir = ${JSON.stringify([run])}`,
        '[network]',
        // If Buildah chose the backend itself, it would record its choice in the storage.
        'network_backend = "netavark"',
        `network_config_dir = ${JSON.stringify(run)}`,
      ],
      CONTAINERS_STORAGE_CONF: ['[storage]', `driver = "${this.storage.driver}"`],
      CONTAINERS_REGISTRIES_CONF: [],
    }
    const proxies = Object.entries(process.env).filter(([name]) => PROXY_VARIABLES.test(name))
    const env: Record<string, string> = { ...toolEnvironment(), TMPDIR: tmp, HOME: run }
    // Buildah starts many short-lived copies of itself, which need not collect garbage so eagerly.
    env['GOGC'] = '400'
    for (const [name, value = ''] of proxies) env[name] = value
    for (const [name, lines] of Object.entries(files)) {
      env[name] = join(run, name)
      await writeFile(join(run, name), lines.join('\n'))
    }
    return env
  }
}

/**
 * Kills Buildah rather than `unshare`, its parent, which then exits only after every process in the
 * namespace has.
 */
async function killInit(child: ReturnType<typeof spawn>): Promise<void> {
  try {
    const init = Number(await readTextFile(`/proc/${child.pid}/task/${child.pid}/children`))
    if (init > 0 && child.exitCode === null) process.kill(init, 'SIGKILL')
    else child.kill('SIGKILL')
  } catch {
    // Buildah exited in the meantime, or the kernel does not list children.
    child.kill('SIGKILL')
  }
}

/** Passes on complete lines. A carriage return ends a line too, so that progress bars advance. */
function readLines(stream: NodeJS.ReadableStream, onLine: (line: string) => void): void {
  let partial = ''
  stream.setEncoding('utf8')
  stream.on('data', (text: string) => {
    const lines = (partial + text).split(/(?<=\n|\r(?!\n))/)
    const last = lines.at(-1) ?? ''
    const isComplete = /[\r\n]$/.test(last) || last.length > ERROR_CHARACTERS_MAX
    partial = isComplete ? '' : (lines.pop() ?? '')
    for (const line of lines) onLine(line)
  })
  stream.on('end', () => {
    if (partial !== '') onLine(`${partial}\n`)
  })
}

function failureText(code: number | null, errors: string): string {
  const start = errors.lastIndexOf('Error: building at STEP')
  const reported = errors.slice(start >= 0 ? start : Math.max(0, errors.lastIndexOf('Error: ')))
  const text = reported.replace(/^Error: /, '').trim()
  if (code === null) return 'Buildah was killed, probably because the node ran out of memory'
  return text === '' ? `Buildah exited with code ${code}` : text
}

function isCacheMounts(path: string): boolean {
  return path.slice(path.lastIndexOf('/') + 1).startsWith(CACHE_MOUNTS)
}
