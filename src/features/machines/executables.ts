/** Chooses the executable for a machine's architecture. */
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { isSea } from 'node:sea'
import { packagePath, packageVersion } from '../../host/program-files.ts'
import { readRelease, type ReleaseFile, type ReleaseFiles } from '../../setup/release-files.ts'
import { CommandError, type Flag } from '../../cli/parser/command.ts'

export type Architecture = ReleaseFile['architecture']

export const RELEASE_FLAG: Flag = {
  name: 'release',
  kind: 'string',
  value: 'path',
  help:
    'Executable to install, or a directory with one for each architecture ' +
    '(default: this version of Skein)',
}

/** The executables of one version. */
export interface Executables {
  readonly version: string
  /** @throws CommandError if there is none for this architecture */
  find(architecture: Architecture): Promise<ReleaseFile>
}

/** @param path the value of `--release` @throws INVALID_ARGUMENT */
export async function openExecutables(path: string | undefined): Promise<Executables> {
  if (path !== undefined) {
    const release = await readRelease(path)
    return {
      version: release.version,
      find: (architecture) => Promise.resolve(fileFor(release, architecture, path)),
    }
  }
  const found = new Map<Architecture, Promise<ReleaseFile>>()
  return {
    version: packageVersion(),
    find(architecture) {
      const file = found.get(architecture) ?? findOwnExecutable(architecture)
      found.set(architecture, file)
      return file
    },
  }
}

async function findOwnExecutable(architecture: Architecture): Promise<ReleaseFile> {
  const directory = isSea() ? dirname(process.execPath) : packagePath('build')
  const sibling = join(directory, executableName(architecture))
  const path = isSea() && process.arch === architecture ? process.execPath : sibling
  if (existsSync(path)) return fileFor(await readRelease(path), architecture, path)
  throw new CommandError(
    `the machine needs Skein's Linux executable for ${architecture}, and ${path} does not exist.\n` +
      `${buildAdvice(architecture)},\nor copy that file to ${directory}`,
  )
}

function fileFor({ files }: ReleaseFiles, architecture: Architecture, path: string): ReleaseFile {
  const file = files.find((candidate) => candidate.architecture === architecture)
  if (file !== undefined) return file
  throw new CommandError(
    `${path} has no ${architecture} executable, which the machine needs.\n${buildAdvice(architecture)}`,
  )
}

/** Returns the steps that produce the executable. They work on Linux and on macOS. */
function buildAdvice(architecture: Architecture): string {
  const build = `npm run executable -- --arch ${architecture}`
  const builds = [
    ...(process.platform === 'linux' ? [`${build}                  # here, with gcc`] : []),
    `${build} --on docker      # in a container`,
    `${build} --on USER@HOST   # on an ${architecture} Linux machine with npm and gcc`,
  ]
  return [
    `To build it, run one of these commands in a clone of Skein's repository:`,
    ...builds.map((line) => `  ${line}`),
    `Then run this command again with --release CLONE/build/${executableName(architecture)}`,
  ].join('\n')
}

function executableName(architecture: Architecture): string {
  return `skein-${packageVersion()}-linux-${architecture}`
}
