/** Finds what `--release`, and names such as `bundles/shop`, refer to in the trust repository. */
import { existsSync } from 'node:fs'
import { isVersion } from '../../../formats/semver.ts'
import { readRelease, type ReleaseFile } from '../../../setup/release-files.ts'
import type { Catalogue } from '../../../trust/tuf/catalogue.ts'
import { releasePath, signedReleasePaths } from '../../../trust/tuf/releases.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, type Flag } from '../../../cli/parser/command.ts'

export const RELEASE_PATH_FLAG: Flag = {
  name: 'release',
  kind: 'list',
  value: 'path',
  help: 'Executable of Skein, or a directory with one for each architecture',
}

export const RELEASE_VERSION_FLAG: Flag = {
  name: 'release',
  kind: 'list',
  value: 'version|path',
  help: 'Release of Skein: a version, an executable, or a directory of executables',
}

/** @throws CommandError unless there is an argument or a release */
export function assertHasTargets(args: Arguments, verb: string): void {
  if (args.positionals.length + args.list('release').length === 0) {
    throw new CommandError(`give an image to ${verb}, or a release of Skein with --release`)
  }
  const executable = args.positionals.find((text) => /(?:^|\/)skein-.+-linux-\w+$/.test(text))
  if (executable !== undefined && existsSync(executable)) {
    throw new CommandError(`${executable} is a file; to ${verb} a release, use --release`)
  }
}

export async function readReleases(paths: readonly string[]): Promise<ReleaseFile[]> {
  const files = []
  for (const path of paths) files.push(...(await readRelease(path)).files)
  return files
}

export function pathOf({ version, architecture }: ReleaseFile): string {
  return releasePath(version, architecture)
}

/** Separates the values of `--release` into versions and files. */
export async function releaseArguments(
  args: Arguments,
): Promise<{ readonly versions: readonly string[]; readonly files: readonly ReleaseFile[] }> {
  const given = args.list('release')
  const paths = given.filter((text) => !isVersion(versionOf(text)))
  return { versions: given.map(versionOf).filter(isVersion), files: await readReleases(paths) }
}

function versionOf(text: string): string {
  return text.trim().replace(/^v/i, '')
}

/** @throws CommandError if the version is not signed */
export function versionPaths(catalogue: Catalogue, version: string): string[] {
  const paths = signedReleasePaths(catalogue, version)
  if (paths.length > 0) return paths
  throw new CommandError(`not signed: release ${version}`)
}

/**
 * Whether `name` is a release's or a bundle's, as `skein trust ls` shows it. An image with the same
 * name is shown, and can be given, with its tag.
 */
export function isListedPath(name: string): boolean {
  return /^(?:releases\/\d[^/:@]*\/linux-\w+|bundles\/[^/:@]+)$/.test(name)
}
