/**
 * Older versions of crun, such as 1.8, give a container's standard streams to its user, even if one
 * of them is the host's /dev/null. A remapped container could then change that device's mode for
 * the whole host, so its runtime gets a private copy of the device instead.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { ID_MAPPING_FILE, stagingPath } from './id-mapping.ts'

const SCRIPT =
  'for n in 0 1 2; do [ /proc/$$/fd/$n -ef /dev/null ] && eval "exec $n<>\\"\\$0\\""; done; ' +
  'exec "$@"'

export function privateNullPath(directory: string): string {
  return join(stagingPath(directory), 'null')
}

/** Wraps a runtime's command line if the task in `directory` is remapped. */
export function withPrivateNull(directory: string, argv: readonly string[]): readonly string[] {
  if (!existsSync(join(directory, ID_MAPPING_FILE))) return argv
  return ['/bin/sh', '-c', SCRIPT, privateNullPath(directory), ...argv]
}
