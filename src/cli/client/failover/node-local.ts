/**
 * Recognises commands that act on the node that receives them. Another manager may have a container
 * or a volume of the same name, so these commands never fail over.
 */
import type { LocationsJson } from '../../../api/volumes/location-json.ts'
import { ApiError, type ApiClient } from '../../../client/connection.ts'
import type { Arguments } from '../../parser/arguments.ts'

/** The `task` commands are here because they are meant for a node that has no leader. */
const NODE_LOCAL: ReadonlySet<string> = new Set(
  `run, start, stop, restart, kill, rm, wait, rmi, image rm, image prune, builder prune,
  network prune, volume create, volume prune, registry password, info, version, system info,
  system dial-stdio, swarm init, swarm join, swarm leave, swarm restore, swarm unlock,
  task hold, task release, task take-over`.split(/,\s+/),
)

/** @param command as it was typed, such as `volume rm` */
export function isNodeLocal(command: string, args: Arguments): boolean {
  const name = withoutAlias(command)
  if (name.startsWith('node ') && args.positionals.includes('self')) return true
  switch (name) {
    case 'node ps':
      return args.positionals.length === 0
    case 'network create':
      return args.has('scope') ? args.text('scope') === 'local' : args.text('driver') === 'bridge'
    case 'system df':
    case 'volume ls':
      return !args.flag('all-nodes')
    case 'volume inspect':
    case 'volume rm':
      return !args.has('node')
    case 'volume restore':
      return !args.has('node') && !args.has('snapshot')
    default:
      return NODE_LOCAL.has(name)
  }
}

interface NamedObject {
  readonly name: string
  /** The API path that {@link isLocalObject} reads. */
  readonly path: string
}

interface ObjectJson extends Partial<LocationsJson> {
  readonly Scope?: string
  readonly Config?: { readonly Labels?: Readonly<Record<string, string>> }
}

/** Some commands take objects of either the swarm or one node. Returns those objects. */
export function namedObjects(command: string, args: Arguments): NamedObject[] {
  const { positionals } = args
  switch (withoutAlias(command)) {
    case 'attach':
    case 'exec':
      return objectsAt('/containers/*/json', positionals.slice(0, 1))
    case 'cp':
      return objectsAt(
        '/containers/*/json',
        positionals.flatMap((word) => /^([^./:][^:]*):/.exec(word)?.[1] ?? []),
      )
    case 'network rm':
      return objectsAt('/networks/*', positionals)
    case 'volume backup':
    case 'volume restore':
      return objectsAt('/skein/volumes/*/locations', args.has('node') ? [] : positionals)
    default:
      return []
  }
}

/** Whether `path` is a standalone container, a local network, or a volume that is not live. */
export async function isLocalObject(client: ApiClient, path: string): Promise<boolean> {
  try {
    const { Scope, Config, Locations, NodeID } = (await client.get(path)) as ObjectJson
    if (Scope !== undefined) return Scope === 'local'
    if (Locations === undefined) return Config?.Labels?.['com.docker.swarm.task.id'] === undefined
    const own = Locations.find((location) => location.NodeID === NodeID)
    const live = Locations.filter(({ Role }) => Role === 'live')
    // Without one live volume on a node that is up, a command would fall back to this node's own.
    return own?.Role === 'standalone' || live.length !== 1 || live[0]?.NodeState !== 'up'
  } catch (error) {
    if (!(error instanceof ApiError)) throw error
    // A manager on 0.3.0 cannot locate volumes, and would save its own. Otherwise, the command
    // itself reports a missing or ambiguous name.
    return path.startsWith('/skein/volumes/') && error.status === 404
  }
}

function objectsAt(pattern: string, names: readonly string[]): NamedObject[] {
  return names.map((name) => ({ name, path: pattern.replace('*', encodeURIComponent(name)) }))
}

function withoutAlias(command: string): string {
  return command.replace(/ remove$/, ' rm').replace(/ list$/, ' ls')
}
