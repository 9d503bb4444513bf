/** Checks whether this machine can build images. */
import { stat } from 'node:fs/promises'
import { SwarmError } from '../../base/errors.ts'
import { findTool } from '../../host/find-tool.ts'
import { runTool } from '../../host/run-command.ts'

/** The oldest release that Skein is tested with, which is the one in Debian 12. */
const MINOR_VERSION_MIN = 28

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
    throw cannotBuild('Buildah is not installed on this node', 'install it (apt install buildah)')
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
  const output = await runTool([path, '--version'])
  const [version = 'of unknown version', major, minor] = /(\d+)\.(\d+)\.\d+/.exec(output) ?? []
  if (Number(major) > 1 || Number(minor) >= MINOR_VERSION_MIN) return { path, version, changedMs }
  const advice = `install Buildah 1.${MINOR_VERSION_MIN} or later`
  throw cannotBuild(`Buildah ${version} is too old`, advice)
}

function cannotBuild(reason: string, advice: string): SwarmError {
  const alternative = 'or build elsewhere and run: docker save IMAGE | skein image load'
  return new SwarmError('FAILED_PRECONDITION', `build: ${reason}; ${advice}, ${alternative}`)
}
