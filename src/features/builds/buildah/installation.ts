/** Checks whether this machine can build images. */
import { stat } from 'node:fs/promises'
import { SwarmError } from '../../../base/errors.ts'
import { findTool } from '../../../host/find-tool.ts'
import { installCommandFor, isOlder, readVersion } from '../../../host/requirements/installed.ts'
import { PROGRAMS } from '../../../host/requirements/programs.ts'

const OVER_SSH = 'repeat "skein machine init" or "skein machine add" with --install-builder'

export interface Installation {
  readonly path: string
  /** For example `1.28.2`. */
  readonly version: string
  /** When the program was installed or replaced. */
  readonly changedMs: number
}

/**
 * Returns `known` without starting Buildah if the program has not changed.
 * @throws FAILED_PRECONDITION with the reason why builds cannot work, and what to do
 */
export async function findBuildah(known?: Installation): Promise<Installation> {
  const path = findTool('buildah')
  if (path === undefined) {
    const advice = `install it (${installCommandFor(PROGRAMS.buildah)}, or ${OVER_SSH})`
    throw cannotBuild('Buildah is not installed on this node', advice)
  }
  if (process.geteuid?.() !== 0) {
    throw cannotBuild('the daemon on this node is not running as root', 'run it as root')
  }
  const missing = ['unshare', 'setpriv'].find((tool) => findTool(tool) === undefined)
  if (missing !== undefined) {
    throw cannotBuild(`${missing} is not installed on this node`, 'install util-linux')
  }
  const { ctimeMs: changedMs } = await stat(path)
  if (known?.path === path && known.changedMs === changedMs) return known
  const version = await readVersion(PROGRAMS.buildah, path)
  const { minimum } = PROGRAMS.buildah
  if (version !== undefined && !isOlder(version, minimum)) return { path, version, changedMs }
  const reason = `Buildah ${version ?? 'of unknown version'} is too old`
  throw cannotBuild(reason, `install Buildah ${minimum} or later`)
}

function cannotBuild(reason: string, advice: string): SwarmError {
  const alternative = 'or build with Docker on your computer (skein build --builder docker)'
  return new SwarmError('FAILED_PRECONDITION', `build: ${reason}; ${advice}, ${alternative}`)
}
