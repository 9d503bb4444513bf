/** The `--node` flag of the volume commands. */
import { CommandError, type Flag } from '../parser/command.ts'

export const NODE_FLAG: Flag = {
  name: 'node',
  kind: 'string',
  value: 'node',
  help: 'Node that has the volume (default: the local node)',
}

/**
 * Returns the path of a volume, or of a resource below it such as `files`. Without a node, it is
 * the local volume.
 */
export function volumePath(node: string | undefined, volume: string, resource?: string): string {
  const path = `/volumes/${encodeURIComponent(volume)}${resource ? `/${resource}` : ''}`
  if (node === '') throw new CommandError('--node needs the name or ID of a node')
  if (node !== undefined) return `/skein/nodes/${encodeURIComponent(node)}${path}`
  return resource === undefined ? path : `/skein${path}`
}
