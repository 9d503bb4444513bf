/**
 * Implements `--init`, an init process for containers whose program does not reap orphans or handle
 * signals. The binary comes from the host and is statically linked, so it works in any image.
 */
import { findTool } from '../../host/find-tool.ts'
import type { OciMount } from '../shared/mounts.ts'

/** Provided by the Debian packages tini, docker.io and catatonit. */
const PROGRAMS = ['tini-static', 'docker-init', 'catatonit'] as const

/** Mounts the init binary at the same path as Docker does. Undefined if the host has none. */
export function initMount(): OciMount | undefined {
  const source = PROGRAMS.map((name) => findTool(name)).find((path) => path !== undefined)
  if (source === undefined) return undefined
  const options = ['bind', 'ro', 'rprivate']
  return { destination: '/sbin/docker-init', type: 'bind', source, options }
}
