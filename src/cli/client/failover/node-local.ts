/**
 * Recognises commands that act on the node that receives them. Another manager may have a container
 * or a volume of the same name, so these commands never fail over.
 */
import { ApiError, type ApiClient } from '../../../client/connection.ts'
import type { Arguments } from '../../parser/arguments.ts'

/** The `task` commands are here because they are meant for a node that has no leader. */
const NODE_LOCAL: ReadonlySet<string> = new Set(
  `run, start, stop, restart, kill, rm, wait, rmi, image rm, image prune, builder prune,
  network prune, volume create, volume prune, registry password, info, version, system info,
  system df, system dial-stdio, swarm init, swarm join, swarm leave, swarm restore, swarm unlock,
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
    case 'volume inspect':
    case 'volume restore':
    case 'volume rm':
      return !args.has('node')
    default:
      return NODE_LOCAL.has(name)
  }
}

/**
 * Some commands take objects of either the swarm or one node. Returns the API paths of those
 * objects, for {@link isLocalObject}.
 */
export function objectPaths(command: string, { positionals }: Arguments): string[] {
  switch (withoutAlias(command)) {
    case 'attach':
    case 'exec':
      return positionals.slice(0, 1).map(containerPath)
    case 'cp':
      return positionals
        .flatMap((word) => /^([^./:][^:]*):/.exec(word)?.[1] ?? [])
        .map(containerPath)
    case 'network rm':
      return positionals.map((name) => `/networks/${encodeURIComponent(name)}`)
    default:
      return []
  }
}

/** Whether the daemon has a standalone container or a local network at `path`. */
export async function isLocalObject(client: ApiClient, path: string): Promise<boolean> {
  try {
    const { Scope, Config } = (await client.get(path)) as {
      readonly Scope?: string
      readonly Config?: { readonly Labels?: Readonly<Record<string, string>> }
    }
    if (Scope !== undefined) return Scope === 'local'
    return Config?.Labels?.['com.docker.swarm.task.id'] === undefined
  } catch (error) {
    // The command itself reports a missing or ambiguous name.
    if (error instanceof ApiError) return false
    throw error
  }
}

function containerPath(name: string): string {
  return `/containers/${encodeURIComponent(name)}/json`
}

function withoutAlias(command: string): string {
  return command.replace(/ remove$/, ' rm')
}
