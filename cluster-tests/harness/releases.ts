/**
 * Builds earlier releases for the upgrade tests. Each one is extracted from this clone's history,
 * built once with its own dependencies, and cached in `build/`.
 */
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { errorText } from '../../src/base/errors.ts'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'
import type { MissingPrerequisite } from '../../src/base/testing/needs.ts'
import { ROOT, type Program } from '../../scripts/daemon-process.ts'

export const RELEASE_COMMITS = {
  '0.1.0': '3e7b31b',
  '0.2.0': '4849041',
  '0.3.0': 'b59345c3',
  '0.4.0': 'bc0b3d19',
} as const

export type Release = keyof typeof RELEASE_COMMITS

const NPM_INSTALL_ARGS = ['ci', '--ignore-scripts', '--omit=dev', '--prefer-offline', '--no-audit']

/** Returns the directory in which {@link earlierRelease} builds a release. */
export function releaseDirectory(release: Release): string {
  return join(ROOT, 'build/releases', RELEASE_COMMITS[release])
}

/** Returns the daemon program of a release, or the reason why it is unavailable. */
export function earlierRelease(release: Release): Program | MissingPrerequisite {
  const commit = RELEASE_COMMITS[release]
  const directory = releaseDirectory(release)
  try {
    git('cat-file', '-e', `${commit}^{commit}`)
  } catch {
    return { need: 'history', reason: `commit ${commit} is not in this clone` }
  }
  try {
    if (!existsSync(directory)) build(commit, directory)
    buildNative(directory)
  } catch (error) {
    return { need: 'release', reason: `its dependencies cannot be installed (${errorText(error)})` }
  }
  // Use this checkout's Node. The release would get its own Node from an install script, but
  // install scripts were skipped.
  return { command: [process.execPath, join(directory, 'src/cli/main.ts')], flags: [] }
}

function build(commit: string, directory: string): void {
  const staging = `${directory}.${process.pid}`
  mkdirSync(staging, { recursive: true })
  try {
    const archive = git('archive', commit)
    execFileSync('tar', ['-x', '-C', staging], { input: archive })
    execFileSync('npm', NPM_INSTALL_ARGS, { cwd: staging, stdio: 'pipe' })
    renameSync(staging, directory)
  } finally {
    rmSync(staging, { recursive: true, force: true })
  }
}

/**
 * Builds the addon and the keeper if they are missing. The Node-API headers are a development
 * dependency, which was not installed, so they are copied from this checkout.
 */
function buildNative(directory: string): void {
  const headers = 'node_modules/node-api-headers'
  if (!existsSync(join(directory, headers))) {
    cpSync(join(ROOT, headers), join(directory, headers), { recursive: true })
  }
  execFileSync('sh', ['scripts/build-native.sh'], {
    cwd: directory,
    stdio: 'pipe',
    env: { ...process.env, PATH: SYSTEM_PATH },
  })
}

function git(...args: readonly string[]): Buffer {
  const maxBuffer = 256 * 1024 * 1024
  return execFileSync('git', ['-C', ROOT, ...args], {
    maxBuffer,
    stdio: ['ignore', 'pipe', 'pipe'],
  })
}
