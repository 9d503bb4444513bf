/**
 * One member of the crash test: raft-ts on a real disk and real sockets, with a port for the
 * external client. It runs until it is killed, Raft reports a fatal error (exit code 1), or the
 * test exits and closes its standard input.
 */
import { createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import pino from 'pino'
import { systemClock } from '../../../src/base/clock.ts'
import { isSwarmError } from '../../../src/base/errors.ts'
import { systemRandom } from '../../../src/base/random.ts'
import type { LogStore } from '../../../src/raft/index.ts'
import { FileLogStore, FileSnapshotStore, LevelLogStore, Raft } from '../../../src/raft/index.ts'
import { PartitionableTransport } from './partitionable-transport.ts'
import { Ledger, encodeWrite } from './ledger.ts'
import { formatAddress, serverId, openTransport, parsePeer } from './links.ts'
import { lineParser, toLine } from './protocol.ts'
import type {
  Reply,
  MembershipChange,
  Peer,
  Numbered,
  Request,
  ServerSettings,
} from './protocol.ts'

/**
 * These limits are small so that every run covers many segments, snapshots and snapshot
 * installations.
 */
const SEGMENT_BYTES = 512 * 1024
const SNAPSHOT_ENTRIES = 250
const TRAILING_ENTRIES = 30
const TICK_MS = 50
/** How long a write or read waits before its outcome is reported as unknown. */
const TIMEOUT_MS = 5000
/** Timeout for a membership change. */
const CHANGE_TIMEOUT_MS = 2000

const settings = JSON.parse(process.argv[2] ?? '') as ServerSettings
const serverIdOf = ({ name }: Peer): string => serverId(name, settings.transport)
const log = pino(
  { base: { member: settings.self.name } },
  pino.destination({ dest: 2, sync: true }),
)
const components = { clock: systemClock, random: systemRandom, log }

function openLog(): LogStore {
  const location = join(settings.directory, 'log')
  if (settings.log === 'level') return new LevelLogStore({ location, log })
  return new FileLogStore({ location, log, random: systemRandom, segmentBytes: SEGMENT_BYTES })
}

const ledger = new Ledger()
const stores = {
  logStore: openLog(),
  snapshotStore: new FileSnapshotStore({ directory: join(settings.directory, 'snapshots') }),
}
if (settings.bootstrap) {
  const servers = settings.peers.map((peer) => {
    return { id: serverIdOf(peer), address: formatAddress(peer), suffrage: 'voter' as const }
  })
  await Raft.bootstrap(stores, servers)
}
const peerTransport = await openTransport(components, settings)
const transport = new PartitionableTransport(peerTransport.transport)
const raft = await Raft.open(
  { ...components, ...stores, stateMachine: ledger, transport },
  {
    id: serverIdOf(settings.self),
    address: formatAddress(settings.self),
    tickMs: TICK_MS,
    snapshotThreshold: SNAPSHOT_ENTRIES,
    trailingEntries: TRAILING_ENTRIES,
    timeoutMs: TIMEOUT_MS,
  },
)

/** Updates the transport with the initial peers and every server in the configuration. */
function updatePeers(): void {
  const peers = new Map(settings.peers.map((peer) => [peer.name, peer]))
  for (const peer of raft.configuration.servers.map(parsePeer)) peers.set(peer.name, peer)
  peerTransport.setPeers([...peers.values()])
}

updatePeers()
raft.onConfiguration(updatePeers)
raft.onFatal(() => process.exit(1))
process.stdin.on('end', () => process.exit(0)).resume()

async function handle(request: Request): Promise<Reply> {
  switch (request.type) {
    case 'write': {
      const applied = await raft.apply(encodeWrite(request.value, request.sizeBytes))
      return { type: 'written', position: applied.response, term: applied.term }
    }
    case 'read':
      await raft.waitApplied(await raft.readIndex())
      return { type: 'value', length: ledger.length, last: ledger.lastOf(request.key) }
    case 'tail':
      await raft.waitApplied(await raft.readIndex())
      return { type: 'tail', values: ledger.valuesFrom(request.from), digest: ledger.digest }
    case 'transfer':
      await raft.transferLeadership()
      return { type: 'done' }
    case 'configuration': {
      await raft.waitApplied(await raft.readIndex())
      const { servers } = raft.configuration
      const namesWith = (suffrage: 'voter' | 'learner'): readonly string[] =>
        servers
          .filter((server) => server.suffrage === suffrage)
          .map((server) => parsePeer(server).name)
      return { type: 'configuration', voters: namesWith('voter'), learners: namesWith('learner') }
    }
    case 'change':
      await changeMembership(request.change, request.peer)
      return { type: 'done' }
    case 'partition':
      transport.isPartitioned = request.isPartitioned
      return { type: 'done' }
    case 'status': {
      const { role, term, snapshotIndex } = raft.stats()
      const { length, digest } = ledger
      return { type: 'status', role, term, snapshotIndex, length, digest }
    }
    default:
      request satisfies never
      throw new Error('unknown request')
  }
}

async function changeMembership(type: MembershipChange, peer: Peer): Promise<void> {
  const [id, address] = [serverIdOf(peer), formatAddress(peer)]
  const options = { timeoutMs: CHANGE_TIMEOUT_MS }
  if (type === 'addLearner') await raft.addLearner(id, address, options)
  else if (type === 'addVoter') await raft.addVoter(id, address, options)
  else await raft.removeServer(id, options)
}

function toFailureReply(error: unknown): Reply {
  if (!isSwarmError(error)) throw error
  const server = raft.configuration.servers.find(({ id }) => id === raft.leader)
  const leader = server === undefined ? '' : parsePeer(server).name
  return { type: 'failed', code: error.code, leader }
}

async function serve(socket: Socket, request: Numbered<Request>): Promise<void> {
  const reply = await handle(request).catch(toFailureReply)
  if (!socket.destroyed) socket.write(toLine({ id: request.id, ...reply }))
}

createServer({ noDelay: true }, (socket) => {
  socket.on('error', () => socket.destroy())
  const parse = lineParser<Numbered<Request>>((request) => void serve(socket, request))
  socket.on('data', parse)
}).listen(settings.clientPort, settings.host)
