/** Source folders, a base image and checks that the build tests share. */
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { api, run, skeinOk, type CommandResult, type Daemon } from '../../scripts/daemon-process.ts'
import { buildCgroup } from '../../src/features/builds/buildah/cgroup.ts'
import { buildTar, dockerArchive } from '../../src/image/testing/image-fixtures.ts'

export type Files = Readonly<Record<string, string | Uint8Array>>

export interface ImageJson {
  readonly Id: string
  readonly Architecture: string
  readonly RepoTags: readonly string[]
  readonly RepoDigests: readonly string[]
  readonly Config: {
    readonly Env: readonly string[]
    readonly WorkingDir: string
    readonly Labels: Readonly<Record<string, string>>
    readonly Healthcheck?: { readonly Test: readonly string[] }
  }
}

/** Makes clients use the daemon's builder even if the buildx plugin is installed. */
export const CLASSIC = { DOCKER_BUILDKIT: '0', COMPOSE_DOCKER_CLI_BUILD: '0' } as const

const APPLETS = 'cat dd fallocate find grep ip ls sh sleep stat tail'.split(' ')

/** Writes files into a new folder next to the daemon's data, or into `folder`. */
export function sourceFolder(
  daemon: Daemon,
  files: Files,
  folder = mkdtempSync(join(daemon.options.directory, 'source-')),
): string {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, path)), { recursive: true })
    writeFileSync(join(folder, path), content)
  }
  return folder
}

export function busyboxLayer(): Buffer {
  return buildTar([
    { path: 'bin/', type: 'directory', mode: 0o755 },
    { path: 'bin/busybox', mode: 0o755, content: readFileSync('/bin/busybox') },
    ...APPLETS.map((name) => ({
      path: `bin/${name}`,
      type: 'symlink' as const,
      linkPath: 'busybox',
    })),
  ])
}

/** Loads an image that has only BusyBox. Like some real images, it has no history. */
export async function loadBase(daemon: Daemon, ...names: readonly string[]): Promise<void> {
  const folder = sourceFolder(daemon, { 'base.tar': dockerArchive([...names], [busyboxLayer()]) })
  await skeinOk(daemon, 'image', 'load', '--input', join(folder, 'base.tar'))
}

/** Runs the docker CLI. `output` has both streams. */
export async function docker(
  daemon: Daemon,
  ...args: readonly string[]
): Promise<CommandResult & { readonly output: string }> {
  const result = await run('docker', ['--host', `unix://${daemon.socket}`, ...args], {
    env: CLASSIC,
  })
  return { ...result, output: result.stdout + result.stderr }
}

/** Runs the docker CLI and returns its standard output. Throws if it fails. */
export async function dockerOk(daemon: Daemon, ...args: readonly string[]): Promise<string> {
  const { code, stdout, output } = await docker(daemon, ...args)
  if (code !== 0) throw new Error(`docker ${args.join(' ')}: ${output}`)
  return stdout
}

export async function inspect(daemon: Daemon, name: string): Promise<ImageJson> {
  return (await api(daemon.socket, 'GET', `/images/${name}/json`)) as ImageJson
}

/** Runs a shell script in a container of the image. */
export function runIn(daemon: Daemon, image: string, script: string): Promise<string> {
  return dockerOk(daemon, 'run', '--rm', '--network', 'none', image, '/bin/sh', '-c', script)
}

/** Returns the command line of each process that has `text` in its arguments. */
export function processesWith(text: string): string[] {
  const commandLine = (pid: string): string => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ')
    } catch {
      // The process has exited.
      return ''
    }
  }
  const pids = readdirSync('/proc').filter((name) => /^\d+$/.test(name))
  return pids.map(commandLine).filter((line) => line.includes(text))
}

/** The daemon saves the build cache in the background, so this command can outlast a build. */
export const CACHE_SYNC = 'sync --file-system'

/** Lists the temporary files, working containers, mounts, cgroups and processes of builds. */
export function leftovers({ dataDirectory }: Daemon): string[] {
  const directory = join(dataDirectory, 'build')
  const list = (path: string): string[] =>
    existsSync(path) ? readdirSync(path).map((name) => join(path, name)) : []
  const cgroups = ['/sys/fs/cgroup', ...list('/sys/fs/cgroup')].map(
    (root) => root + buildCgroup(directory),
  )
  return [
    ...list(join(directory, 'work')),
    ...list(join(directory, 'tmp')).filter((path) => !path.includes('buildah-cache')),
    ...list(join(directory, 'storage/overlay-containers')).filter((path) => /\w{64}$/.test(path)),
    ...readFileSync('/proc/self/mounts', 'utf8')
      .split('\n')
      .filter((line) => line.includes(directory)),
    ...cgroups.filter((path) => existsSync(path)),
    ...processesWith(directory).filter((line) => !line.includes(CACHE_SYNC)),
  ]
}
