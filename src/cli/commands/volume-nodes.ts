/** The `--node` flag of the volume commands. */
import { CommandError, type Flag } from '../parser/command.ts'
import { routeTarget } from '../../http/skein-routes.ts'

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
  const pattern = `${volumeRoute(node)}${resource ? `/${resource}` : ''}`
  const [, path] = routeTarget(`GET ${pattern}`, { parameters: { node, name: volume } })
  return (node ?? resource) === undefined ? path.slice('/skein'.length) : path
}

/** Returns the start of the routes for a volume on the given node, or on the local one. */
export function volumeRoute(node?: string): `/skein${'' | '/nodes/{node}'}/volumes/{name}` {
  if (node === '') throw new CommandError('--node needs the name or ID of a node')
  return node === undefined ? '/skein/volumes/{name}' : '/skein/nodes/{node}/volumes/{name}'
}
