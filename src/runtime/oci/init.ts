/**
 * Implements `--init`, an init process for containers whose program does not reap orphans or handle
 * signals. The binary comes from the host and is statically linked, so it works in any image.
 */
import { findTool } from '../../host/find-tool.ts'
import type { OciMount } from '../shared/mounts.ts'

/** Provided by the Debian packages tini, docker.io and catatonit. */
const INIT_BINARIES = ['tini-static', 'docker-init', 'catatonit'] as const

/** The path of the init binary in a container. */
export const INIT_PATH = '/sbin/docker-init'

/**
 * Returns a mount that puts the init binary at the same path as Docker does, or undefined if the
 * host has no such binary.
 */
export function initMount(): OciMount | undefined {
  const source = INIT_BINARIES.map((name) => findTool(name)).find((path) => path !== undefined)
  if (source === undefined) return undefined
  const options = ['bind', 'ro', 'rprivate']
  return { destination: INIT_PATH, type: 'bind', source, options }
}
