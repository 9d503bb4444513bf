/** Looks up the programs of `programs.ts` on this host. */
import { existsSync } from 'node:fs'
import { isAbsolute } from 'node:path'
import { carriedFiles } from '../carried/manifest.ts'
import { findTool } from '../find-tool.ts'
import { runCommand, runTool } from '../run-command.ts'
import { packageManagerOf, packageNames, type HostProgram } from './programs.ts'

/** Returns the path of a command or of an absolute path, if it exists. */
export function findFile(file: string): string | undefined {
  if (!isAbsolute(file)) return findTool(file)
  return existsSync(file) ? file : undefined
}

export function hasFile(file: string): boolean {
  return findFile(file) !== undefined
}

/** Returns the command that installs `programs` on this host, such as `apt install crun`. */
export function installCommandFor(...programs: readonly HostProgram[]): string {
  const manager = packageManagerOf(hasFile) ?? 'apt'
  return `${manager} install ${packageNames(programs, manager).join(' ')}`
}

/** The alternative to a package manager, for programs that the executable can carry. */
export const CARRIED_ADVICE =
  "without a network, install Skein from a release's single executable, which carries"

/** Says how to get `programs` onto this host, with or without a network. */
export function installAdviceFor(...programs: readonly HostProgram[]): string {
  const command = `run: ${installCommandFor(...programs)}`
  if (programs.some(({ carried }) => carried === undefined)) return command
  if (carriedFiles() !== undefined)
    return `make sure that the data directory has free space and allows programs, or ${command}`
  return `${command} (${CARRIED_ADVICE} ${programs.length === 1 ? 'it' : 'them'})`
}

/**
 * Returns a version such as `1.28.2`, or undefined if the program does not print one.
 * @throws RUNTIME_FAILED, UNAVAILABLE
 */
export async function readVersion(program: HostProgram, path: string): Promise<string | undefined> {
  const argv = [path, program.versionArgument ?? '--version']
  // keepalived prints its version on standard error.
  const text = (await runTool(argv)) || (await runCommand(argv)).stderr
  return /\d+(?:\.\d+)+/.exec(text)?.[0]
}

/** Compares versions that consist of numbers and dots. */
export function isOlder(version: string, other: string): boolean {
  const numbers = version.split('.').map(Number)
  const differences = other.split('.').map((part, index) => (numbers[index] ?? 0) - Number(part))
  return (differences.find((difference) => difference !== 0) ?? 0) < 0
}
