/**
 * The default setup behind `Raft.start`: log and snapshot files in one directory, TCP between
 * members, and bootstrapping if the directory is empty.
 */
import { join } from 'node:path'
import { RaftError } from '../base/errors.ts'
import { withDefaultEnvironment, type Environment } from '../base/environment.ts'
import { FileLogStore } from '../storage/file-log-store.ts'
import { FileSnapshotStore } from '../storage/file-snapshot-store.ts'
import { TcpTransport } from '../transport/tcp-transport.ts'
import type { TlsSettings } from '../transport/tcp-tls.ts'
import { bootstrap } from './membership/bootstrap.ts'
import type { MetricsSink } from './observability/metrics.ts'
import type { RaftComponents, RaftOptions } from './options.ts'
import type { Server, ServerId, StateMachine } from './interfaces.ts'
import { hasExistingState } from './stored-state.ts'

/** Settings for `Raft.start`. Any of the `RaftOptions` can also be given. */
export interface StartSettings<R> extends Omit<RaftOptions, 'address'>, Partial<Environment> {
  /** `host:port` to listen on. */
  readonly listen: string
  /** Address at which other members reach this one. Defaults to the listen address. */
  readonly address?: string
  /** Directory for the log and snapshots. It is created if missing, and must not be shared. */
  readonly directory: string
  readonly stateMachine: StateMachine<R>
  /**
   * Bootstraps a new cluster from these addresses, keyed by server ID. This setting must be the
   * same on every initial member, and is ignored once `directory` contains state.
   */
  readonly bootstrap?: Readonly<Record<ServerId, string>>
  /** Joins an existing cluster: the member waits until the leader adds it. */
  readonly join?: boolean
  /** Enables mutual authentication and encryption between members. */
  readonly tls?: TlsSettings
  readonly metrics?: MetricsSink
}

/** The arguments for `Raft.open`. */
interface OpenArguments<R> {
  readonly components: RaftComponents<R>
  readonly options: RaftOptions
}

/** Bootstraps the stores if necessary and starts listening. Throws like `Raft.start`. */
export async function prepareStart<R>(settings: StartSettings<R>): Promise<OpenArguments<R>> {
  const {
    directory,
    listen,
    bootstrap: initialMembers,
    join: shouldJoin,
    tls,
    ...otherSettings
  } = settings
  const { clock, random, log, stateMachine, metrics, ...options } =
    withDefaultEnvironment(otherSettings)
  const stores = {
    logStore: new FileLogStore({ location: join(directory, 'log'), random, log }),
    snapshotStore: new FileSnapshotStore({ directory: join(directory, 'snapshots'), log }),
  }
  if (!(await hasExistingState(stores))) {
    if (initialMembers !== undefined)
      await bootstrap(stores, initialServers(settings.id, initialMembers))
    else if (shouldJoin !== true) throw noBootstrapError(directory)
  }
  const address = settings.address ?? initialMembers?.[settings.id] ?? listen
  const security = tls === undefined ? {} : { tls }
  const endpoint = { id: settings.id, listen, address, ...security }
  const transport = await TcpTransport.listen({ clock, random, log }, endpoint)
  const optionalMetrics = metrics === undefined ? {} : { metrics }
  const components = { clock, random, log, ...stores, stateMachine, transport, ...optionalMetrics }
  return { components, options: { ...options, address: transport.advertised } }
}

function initialServers(
  self: ServerId,
  addresses: Readonly<Record<ServerId, string>>,
): readonly Server[] {
  if (addresses[self] === undefined) {
    throw new RaftError('INVALID_ARGUMENT', `server ${self} is missing from \`bootstrap\``)
  }
  return Object.entries(addresses).map(([id, address]) => ({ id, address, suffrage: 'voter' }))
}

function noBootstrapError(directory: string): RaftError {
  const message =
    `raft: ${directory} is empty; pass \`bootstrap\` with the members of a new cluster, ` +
    'or `join: true` to join an existing one'
  return new RaftError('INVALID_ARGUMENT', message)
}
