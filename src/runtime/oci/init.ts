/**
 * `--init`: a first process for containers whose program collects no orphans and handles no
 * signals. It comes from the host, statically linked, since any image may get it.
 */
import { findTool } from '../../host/find-tool.ts'
import type { OciMount } from '../shared/mounts.ts'

/** Debian's packages tini, docker.io and catatonit. */
const PROGRAMS = ['tini-static', 'docker-init', 'catatonit'] as const

/** The program's mount, where Docker has it too; undefined when the host has none. */
export function initMount(): OciMount | undefined {
  const source = PROGRAMS.map((name) => findTool(name)).find((path) => path !== undefined)
  if (source === undefined) return undefined
  const options = ['bind', 'ro', 'rprivate']
  return { destination: '/sbin/docker-init', type: 'bind', source, options }
}
