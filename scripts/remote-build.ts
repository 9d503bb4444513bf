/**
 * Builds the single executable on another Linux system: in a container, or on a machine over SSH.
 * The build compiles C code for Linux, so this is the only way to run it from macOS.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { readdirSync, renameSync } from 'node:fs'
import { mkdtempDisposable, open } from 'node:fs/promises'
import { join } from 'node:path'
import { PROCESSORS, type Processor } from './processors.ts'

const ROOT = join(import.meta.dirname, '..')

/** The builder that stands for a container. Any other is a destination for `ssh`. */
export const DOCKER = 'docker'
/** Debian 12 with npm and a C toolchain. */
const IMAGE = 'node:26-bookworm'

interface RemoteBuild {
  readonly builder: string
  /** Defaults to the builder's own architecture. */
  readonly processor: Processor | undefined
  readonly isPlain: boolean
  readonly includesDebian: boolean
  readonly directory: string
}

/**
 * Builds the last commit, and returns the paths of the results in `directory`.
 * @throws if the builder cannot be started or the build fails
 */
export async function buildRemotely(build: RemoteBuild): Promise<string[]> {
  const { builder, directory } = build
  await using scratch = await mkdtempDisposable(join(directory, 'remote-'))
  const source = join(scratch.path, 'source.tar.gz')
  const results = join(scratch.path, 'results.tar.gz')
  execFileSync('git', ['archive', '--output', source, 'HEAD'], { cwd: ROOT })
  const location = builder === DOCKER ? `in a ${IMAGE} container` : `on ${builder}`
  process.stderr.write(`skein: building the last commit ${location}\n`)

  const [program, ...args] = builderCommand(build)
  await using input = await open(source, 'r')
  await using output = await open(results, 'w')
  const { status, error } = spawnSync(program, args, { stdio: [input.fd, output.fd, 'inherit'] })
  if (status !== 0) {
    const reason = error === undefined ? `the build ${location} failed` : `cannot run ${program}`
    const advice =
      builder === DOCKER ? '; without Docker, add --on USER@HOST to use a Linux machine' : ''
    throw new Error(`${reason}${advice}`)
  }

  execFileSync('tar', ['-xzf', results, '-C', scratch.path])
  const names = readdirSync(scratch.path).filter((name) => name.startsWith('skein'))
  for (const name of names) renameSync(join(scratch.path, name), join(directory, name))
  return names.toSorted().map((name) => join(directory, name))
}

function builderCommand(build: RemoteBuild): [string, ...string[]] {
  const { builder, processor } = build
  const script = buildScript(build)
  // The script has no single quotes, and only one line, so that every login shell passes it on.
  if (builder !== DOCKER) return ['ssh', '-T', '--', builder, `sh -c '${script}'`]
  const platform =
    processor === undefined ? [] : [`--platform=linux/${PROCESSORS[processor].debian}`]
  return [DOCKER, 'run', '--rm', '--interactive', ...platform, IMAGE, 'sh', '-c', script]
}

/** Returns a script that reads the source from standard input, and writes an archive of the results. */
function buildScript({ processor, isPlain, includesDebian }: RemoteBuild): string {
  const arch = processor === undefined ? '' : `--arch ${processor}`
  const missing =
    'skein: $tool is missing there; on Debian or Ubuntu, run: ' +
    'apt install npm gcc libc6-dev libatomic1 debian-archive-keyring'
  return [
    'set -e',
    `for tool in npm cc; do command -v $tool >/dev/null || { echo "${missing}" >&2; exit 1; }; done`,
    // /tmp is often in memory, and too small.
    'work=$(mktemp -d /var/tmp/skein-build-XXXXXX)',
    'trap "rm -rf $work" EXIT',
    'trap "exit 1" HUP INT PIPE TERM',
    'cd $work',
    'tar -xzf -',
    `npm run -s executable -- ${arch} ${isPlain ? '--plain' : ''} ${includesDebian ? '--debian' : ''} >/dev/null`,
    'cd build',
    'tar -czf - skein*',
  ].join('; ')
}
