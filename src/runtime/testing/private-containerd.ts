/**
 * A containerd for one test or benchmark, with its own root, state and socket. The system's
 * containerd is never used. `SKEIN_TEST_CONTAINERD` may name a directory that holds the programs of
 * another release.
 */
import { execFile, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { until } from '../../base/testing/until.ts'
import { HOST_PATH } from '../../host/search-path.ts'

/** Plugins that Skein does not use and that would touch the host, in any release. */
const DISABLED_PLUGINS = [
  'io.containerd.grpc.v1.cri',
  'io.containerd.cri.v1.images',
  'io.containerd.cri.v1.runtime',
  'io.containerd.internal.v1.opt',
  'io.containerd.nri.v1.nri',
  'io.containerd.snapshotter.v1.aufs',
]

/** Where `.ci/install-tools.sh` puts runc, so that only containerd uses it. */
const CI_PROGRAMS = '/usr/local/libexec/skein-tests'

export class PrivateContainerd implements AsyncDisposable {
  readonly directory: string
  /** The value for `--containerd`. */
  readonly address: string
  /** The directory that containerd searches first for shims. */
  readonly programs: string
  readonly #wrapper: readonly string[]
  #child: ChildProcess | undefined

  private constructor(directory: string, wrapper: readonly string[]) {
    this.#wrapper = wrapper
    this.directory = directory
    this.address = join(directory, 'containerd.sock')
    this.programs = join(directory, 'bin')
  }

  /** Requires the prerequisites `root` and `containerd`. `wrapper` prefixes the command. */
  static async start(wrapper: readonly string[] = []): Promise<PrivateContainerd> {
    const containerd = new PrivateContainerd(
      await mkdtemp(join(tmpdir(), 'skein-containerd-')),
      wrapper,
    )
    const { directory, address, programs } = containerd
    const config = [
      'version = 2',
      'imports = []',
      `root = "${directory}/root"`,
      `state = "${directory}/state"`,
      `disabled_plugins = ${JSON.stringify(DISABLED_PLUGINS)}`,
      '[grpc]',
      `address = "${address}"`,
    ]
    await mkdir(programs)
    await writeFile(join(directory, 'config.toml'), config.join('\n'))
    await containerd.restart()
    return containerd
  }

  get pid(): number | undefined {
    return this.#child?.pid
  }

  /** Starts containerd, after killing it if it runs. Resolves once it accepts requests. */
  async restart(): Promise<void> {
    await this.kill()
    const logPath = join(this.directory, 'log')
    const log = openSync(logPath, 'w')
    const config = join(this.directory, 'config.toml')
    const [file, ...args] = [...this.#wrapper, 'containerd', '--config', config]
    const child = spawn(file, args, { stdio: ['ignore', log, log], env: this.#environment })
    closeSync(log)
    await once(child, 'spawn')
    this.#child = child
    await until(() => {
      const text = readFileSync(logPath, 'utf8')
      if (child.exitCode !== null) throw new Error(`containerd has exited:\n${text}`)
      return text.includes('containerd successfully booted')
    })
  }

  /** Kills containerd with SIGKILL. Its shims and their tasks keep running. */
  async kill(): Promise<void> {
    const child = this.#child
    this.#child = undefined
    if (child?.kill('SIGKILL') === true) await once(child, 'exit')
  }

  /** Runs `ctr` in the namespace `skein`, and returns its output. */
  async ctr(...args: readonly string[]): Promise<string> {
    const argv = ['--address', this.address, '--namespace', 'skein', ...args]
    return (await promisify(execFile)('ctr', argv, { env: this.#environment })).stdout
  }

  /** Returns the sorted IDs of the containers or tasks. */
  async list(kind: 'containers' | 'tasks'): Promise<string[]> {
    return (await this.ctr(kind, 'list', '--quiet')).split('\n').filter(Boolean).toSorted()
  }

  /** Kills the remaining tasks and containerd, and deletes their files. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#child === undefined) await this.restart()
    try {
      const tasks = await this.list('tasks')
      if (tasks.length > 0) await this.ctr('tasks', 'delete', '--force', ...tasks)
    } finally {
      await this.kill()
    }
    await rm(this.directory, { recursive: true })
  }

  get #environment(): Record<string, string> {
    const release = process.env['SKEIN_TEST_CONTAINERD']
    return { PATH: [this.programs, release, HOST_PATH, CI_PROGRAMS].filter(Boolean).join(':') }
  }
}
