/** Pre-release checks. Each problem is reported together with its fix. */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { crossBuildProblem } from './cross-tools.ts'
import { downloadObstacle } from './debian-packages.ts'
import { PROCESSORS, isProcessor } from './processors.ts'

const ROOT = join(import.meta.dirname, '..')

/** Changelogs of Skein and of the Raft library, which share a version number. */
export const CHANGELOGS = ['CHANGELOG.md', 'src/raft/CHANGELOG.md'] as const

/** Programs needed to build a release, and their Debian packages. */
const PROGRAMS: Readonly<Record<string, string>> = {
  'ssh-keygen': 'openssh-client',
  'dpkg-deb': 'dpkg',
}

/** Runs git in the checkout and returns its output. */
export function git(...args: readonly string[]): string {
  const stdio = ['ignore', 'pipe', 'ignore'] as const
  return execFileSync('git', args, { cwd: ROOT, encoding: 'utf8', stdio: [...stdio] }).trimEnd()
}

/** Returns the changelog section for `version`, including its heading, if there is one. */
export function changelogSection(
  version: string,
  path: string = CHANGELOGS[0],
): string | undefined {
  const parts = readFileSync(join(ROOT, path), 'utf8').split(/^(?=## )/m)
  return parts.find((part) => /^## (\S+)/.exec(part)?.[1] === version)
}

/** Returns every problem that prevents releasing `version` and signing it with `key`. */
export function releaseProblems(version: string, key: string): readonly string[] {
  return [
    ...checkPrograms(),
    ...checkRepository(version),
    ...checkVersions(version),
    ...checkSigningKey(key),
  ]
}

function* checkPrograms(): Generator<string> {
  const obstacle = downloadObstacle()
  if (obstacle !== undefined)
    yield `the programs to carry cannot be downloaded, because ${obstacle}`
  for (const processor of Object.keys(PROCESSORS).filter(isProcessor)) {
    const problem = crossBuildProblem(processor)
    if (problem !== undefined) yield problem
  }
  const directories = (process.env['PATH'] ?? '').split(':')
  for (const [program, debianPackage] of Object.entries(PROGRAMS)) {
    if (directories.some((directory) => existsSync(join(directory, program)))) continue
    yield `${program} is missing; on Debian, run: apt install ${debianPackage}`
  }
}

function* checkRepository(version: string): Generator<string> {
  const files = git('status', '--porcelain')
  if (files !== '') {
    yield `these files have uncommitted changes, so the release would not be reproducible:\n${files}`
  }
  const tag = `v${version}`
  if (git('tag', '--list', tag) === '') return
  if (git('rev-parse', `${tag}^{commit}`) === git('rev-parse', 'HEAD')) return
  yield `tag ${tag} points to another commit; set a new version in package.json and src/raft/package.json`
}

function* checkVersions(version: string): Generator<string> {
  const raft = JSON.parse(readFileSync(join(ROOT, 'src/raft/package.json'), 'utf8')) as {
    readonly version: string
  }
  if (raft.version !== version) {
    yield `src/raft/package.json has version ${raft.version}; both packages must have the same version`
  }
  for (const path of CHANGELOGS) {
    if (changelogSection(version, path) !== undefined) continue
    yield `${path} has no entry for ${version}; describe the user-visible changes under "## ${version}"`
  }
}

function* checkSigningKey(key: string): Generator<string> {
  if (!existsSync(key)) {
    yield `signing key ${key} not found. Create one and use it for all releases:\n  ssh-keygen -t ed25519 -C skein -f ${key}`
  } else if (!existsSync(`${key}.pub`)) {
    yield `the public key for ${key} is missing. To create it, run:\n  ssh-keygen -y -f ${key} >${key}.pub`
  }
}
