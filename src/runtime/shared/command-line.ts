/**
 * Computes a task's command line and environment from the image's defaults and the spec. As in
 * Docker, `Command` replaces the image's entry point and drops its arguments, and `Args` replaces
 * the arguments.
 */
import { SwarmError } from '../../base/errors.ts'
import type { ReadyImage } from '../../image/interfaces.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'

/** The PATH to use if neither the image nor the spec sets one. */
export const CONTAINER_PATH_DEFAULT = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

/** @throws INVALID_ARGUMENT if neither the image nor the spec has a command */
export function commandLine(image: ReadyImage['config'], spec: ContainerSpec): readonly string[] {
  const command = spec.Command ?? []
  const args = spec.Args ?? []
  // As in Docker, a command of one empty string removes the image's entrypoint.
  const entrypoint = command.length === 1 && command[0] === '' ? [] : command
  const argv =
    command.length > 0
      ? [...entrypoint, ...args]
      : [...image.entrypoint, ...(args.length > 0 ? args : image.command)]
  if (argv.length === 0 || argv[0] === '') {
    throw new SwarmError('INVALID_ARGUMENT', 'no command specified')
  }
  return argv
}

/**
 * Merges `name=value` lists. Later entries win, and a bare `name` unsets the variable, as in
 * Docker.
 */
export function mergeEnvironment(...lists: readonly (readonly string[])[]): string[] {
  const merged = new Map<string, string>()
  for (const entry of lists.flat()) {
    const separator = entry.indexOf('=')
    const name = separator < 0 ? entry : entry.slice(0, separator)
    if (separator < 0) merged.delete(name)
    else merged.set(name, entry.slice(separator + 1))
  }
  return [...merged].map(([name, value]) => `${name}=${value}`)
}
