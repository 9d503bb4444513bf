/**
 * Keeps an image's environment from influencing the host's programs. nsenter, setsid and proot must
 * pass the environment on to the task, but they run on the host's file system with the daemon's
 * privileges. Variables that make a program load or write files are therefore withheld from these
 * tools, and are set by the image's own `env` program inside the task's root file system. No host
 * shell sees the environment. Source: ld.so(8), "Secure-execution mode".
 */
import { SwarmError } from '../../base/errors.ts'
import { findInRoot, ignoreUnresolved } from '../../host/files/rooted-files.ts'
import { CONTAINER_PATH_DEFAULT, mergeEnvironment } from '../shared/command-line.ts'

const WITHHELD_VARIABLES = [
  /^(LD|PROOT)_/,
  /^(GLIBC_TUNABLES|GCONV_PATH|GETCONF_DIR|MALLOC_TRACE|NIS_PATH|HOSTALIASES|RESOLV_HOST_CONF)=/,
  /^(LOCPATH|MUSL_LOCPATH|NLSPATH|TZDIR)=/,
  // A locale's name may be a path.
  /^(LANG|LANGUAGE|LC_\w+)=.*\//s,
]

/** A command with its `NAME=value` environment. */
interface GuestCommand {
  readonly argv: readonly string[]
  readonly env: readonly string[]
}

/** Rewrites a command so that its environment is safe to pass through the host's programs. */
export function withSafeEnvironment({ argv, env }: GuestCommand): GuestCommand {
  if (!env.some(isWithheld)) return { argv, env }
  // `env` may not be on the task's own PATH, so it is looked up on the default PATH. It then sets
  // the task's PATH along with the withheld variables.
  const setInsideRoot = env.filter((entry) => isWithheld(entry) || entry.startsWith('PATH='))
  const safe = env.filter((entry) => !isWithheld(entry))
  return {
    argv: ['env', ...setInsideRoot, ...argv],
    env: mergeEnvironment(safe, [`PATH=${CONTAINER_PATH_DEFAULT}`]),
  }
}

/** @throws INVALID_ARGUMENT if `env` needs the image's `env` program and no layer has one */
export async function assertEnvironmentSupported(
  env: readonly string[],
  layers: readonly string[],
): Promise<void> {
  const name = env.find(isWithheld)?.split('=')[0]
  if (name === undefined) return
  for (const layer of layers) {
    for (const directory of CONTAINER_PATH_DEFAULT.split(':')) {
      if (await exists(layer, `${directory}/env`)) return
    }
  }
  const message =
    `variable ${name}: this node runs tasks without containers and can set it only through the ` +
    "image's `env` program, which is missing; add /usr/bin/env to the image, or install crun here"
  throw new SwarmError('INVALID_ARGUMENT', message)
}

function isWithheld(entry: string): boolean {
  return WITHHELD_VARIABLES.some((pattern) => pattern.test(entry))
}

async function exists(root: string, path: string): Promise<boolean> {
  await using location = await findInRoot(root, path, { followsLast: false }).catch(
    ignoreUnresolved,
  )
  return location?.stats !== undefined
}
