/**
 * The short way to a running member: files for log and snapshots in one directory, TCP between the
 * members, the first configuration written when the directory is empty.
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
import type { Server, ServerId, StateMachine } from './ports.ts'
import { hasExistingState } from './stored-state.ts'

/** What `Raft.start` needs; everything of `RaftOptions` may be said besides. */
export interface StartSettings<R> extends Omit<RaftOptions, 'address'>, Partial<Environment> {
  /** `host:port` to listen on. */
  readonly listen: string
  /** Where others reach this member; default: where it listens. */
  readonly address?: string
  /** For log and snapshots; made when missing, and of this member alone. */
  readonly directory: string
  readonly stateMachine: StateMachine<R>
  /**
   * For a new group: addresses of its first members by id, the same on each of them. Has no meaning
   * once `directory` holds state.
   */
  readonly bootstrap?: Readonly<Record<ServerId, string>>
  /** For a new member of a group that exists: it waits until the leader adds it. */
  readonly join?: boolean
  /** Members prove who they are, and what they say is encrypted. */
  readonly tls?: TlsSettings
  readonly metrics?: MetricsSink
}

/** What `Raft.open` takes. */
interface Prepared<R> {
  readonly components: RaftComponents<R>
  readonly options: RaftOptions
}

/** Writes the first configuration if there is none, and listens. @throws as `Raft.start` */
export async function prepareStart<R>(settings: StartSettings<R>): Promise<Prepared<R>> {
  const { directory, listen, bootstrap: first, join: joins, tls, ...rest } = settings
  const { clock, random, log, stateMachine, metrics, ...options } = withDefaultEnvironment(rest)
  const stores = {
    logStore: new FileLogStore({ location: join(directory, 'log'), random, log }),
    snapshotStore: new FileSnapshotStore({ directory: join(directory, 'snapshots'), log }),
  }
  if (!(await hasExistingState(stores))) {
    if (first !== undefined) await bootstrap(stores, firstServers(settings.id, first))
    else if (joins !== true) throw undecided(directory)
  }
  const address = settings.address ?? first?.[settings.id] ?? listen
  const security = tls === undefined ? {} : { tls }
  const place = { id: settings.id, listen, address, ...security }
  const transport = await TcpTransport.listen({ clock, random, log }, place)
  const figures = metrics === undefined ? {} : { metrics }
  const components = { clock, random, log, ...stores, stateMachine, transport, ...figures }
  return { components, options: { ...options, address: transport.advertised } }
}

function firstServers(
  self: ServerId,
  addresses: Readonly<Record<ServerId, string>>,
): readonly Server[] {
  if (addresses[self] === undefined) {
    throw new RaftError('INVALID_ARGUMENT', `server ${self}: is missing in \`bootstrap\``)
  }
  return Object.entries(addresses).map(([id, address]) => ({ id, address, suffrage: 'voter' }))
}

function undecided(directory: string): RaftError {
  const message =
    `raft: ${directory} is empty; give \`bootstrap\` with the first members of a new group, ` +
    'or `join: true` for a group that exists'
  return new RaftError('INVALID_ARGUMENT', message)
}
