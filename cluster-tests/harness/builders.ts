/**
 * Debian 13's Docker, with BuildKit, buildx and Compose 2, and its Buildah. The first import
 * downloads them into the tests' cache, so only on-demand tests should use this file.
 */
import { existsSync, mkdirSync, mkdtempSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ROOT, run, type CommandResult } from '../../scripts/daemon-process.ts'
import { firstMissing, type MissingPrerequisite } from '../../src/base/testing/needs.ts'
import { Machine } from '../docker-comparison/machine.ts'
import { privateDockerd } from './peers/dockerd.ts'

const FETCH_TIMEOUT_MS = 300_000

async function fetchBuilders(): Promise<string | MissingPrerequisite> {
  const missing = firstMissing('root', 'namespaces', 'overlays', 'iptables', 'busybox')
  if (missing !== undefined) return missing
  if (!existsSync('/usr/bin/apt-get')) return { need: 'debian', reason: 'apt is not installed' }
  const script = join(ROOT, 'cluster-tests/platforms/debian/builders.sh')
  const { code, stdout, stderr } = await run(script, [], { timeoutMs: FETCH_TIMEOUT_MS })
  if (code === 0) return stdout.trim()
  return { need: 'debian-13-builders', reason: stderr.trim().split('\n').at(-1) ?? '' }
}

const fetched = await fetchBuilders()
const folder = typeof fetched === 'string' ? fetched : '/nonexistent'

/** Pass this to `testUnless`. */
export const missingBuilders = typeof fetched === 'string' ? undefined : fetched

/** A daemon's `wrapper` that puts Debian 13's Buildah in the first place that the daemon looks. */
export const WITH_NEW_BUILDAH: readonly string[] = [
  ...['unshare', '--mount', 'sh', '-c'],
  'mount --bind "$0" /usr/local/sbin && exec "$@"',
  join(folder, 'buildah'),
]

/** A private dockerd, whose network has no route to the outside. */
export interface TestDocker extends AsyncDisposable {
  /** The variables that make `docker` and `skein` use this daemon and its release's CLI. */
  readonly env: Readonly<Record<string, string>>
  /** The command prefix that runs a command in the daemon's namespaces. */
  readonly prefix: readonly string[]
  run(...args: readonly string[]): Promise<CommandResult>
  /** Returns the trimmed standard output, and throws if the command fails. */
  ok(...args: readonly string[]): Promise<string>
}

export async function startDocker(
  imageStore: 'classic' | 'containerd' = 'classic',
): Promise<TestDocker> {
  await using starting = new AsyncDisposableStack()
  const { prefix } = starting.use(await Machine.create())
  const directory = mkdtempSync(join(tmpdir(), 'skein-dockerd-'))
  const daemon = privateDockerd(directory, prefix, {
    programs: join(folder, 'docker'),
    configuration: { features: { 'containerd-snapshotter': imageStore === 'containerd' } },
  })
  starting.defer(() => daemon.remove())
  await daemon.start()
  const env = {
    SKEIN_DOCKER: join(folder, 'docker/docker'),
    DOCKER_HOST: `unix://${directory}/docker.sock`,
    DOCKER_CONFIG: join(directory, 'client'),
    DOCKER_CONTEXT: '',
    BUILDX_BUILDER: '',
  }
  mkdirSync(env.DOCKER_CONFIG)
  symlinkSync(join(folder, 'cli-plugins'), join(env.DOCKER_CONFIG, 'cli-plugins'))
  const resources = starting.move()
  return {
    env,
    prefix,
    run: (...args) => run(env.SKEIN_DOCKER, args, { env }),
    async ok(...args) {
      const { code, stdout, stderr } = await run(env.SKEIN_DOCKER, args, { env })
      if (code !== 0) throw new Error(`docker ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
      return stdout.trim()
    },
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  }
}
