/**
 * A benchmark server: raft-ts with a key-value state machine and a client port. The first argument
 * is its settings as JSON. Without arguments, it only populates `NODE_COMPILE_CACHE` and exits.
 */
import { createHash } from 'node:crypto'
import { createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { systemRandom } from '../../src/base/random.ts'
import { isSwarmError } from '../../src/base/errors.ts'
import { nodeKey } from '../../src/identity/node-key.ts'
import { createMesh } from '../../src/mesh/mesh.ts'
import { AuthorityGate } from '../../src/cluster/roles/authority-gate.ts'
import { HistoryWatch } from '../../src/cluster/links/history-watch.ts'
import { ReservedLogStore } from '../../src/cluster/reserved-log-store.ts'
import { ManagerProofs } from '../../src/cluster/roles/manager-proofs.ts'
import { MemberFormats } from '../../src/cluster/upgrade/member-formats.ts'
import { RaftTransport } from '../../src/mesh/raft/raft-transport.ts'
import { LATEST_FORMAT } from '../../src/store/format.ts'
import { Store } from '../../src/store/store.ts'
import { FileLogStore, FileSnapshotStore, Raft } from '../../src/raft/index.ts'
import {
  TcpTransport,
  type LogStore,
  type MetricsSink,
  type Transport,
} from '../../src/raft/index.ts'
import { KvMachine } from './kv-machine.ts'
import { OPERATION, OUTCOME, encodeFrame, createFrameParser } from './kv-protocol.ts'
import { SlowStore } from './slow-store.ts'

export interface ServerSettings {
  /** This server's index in `peerPorts`. */
  readonly number: number
  readonly peerPorts: readonly number[]
  readonly clientPort: number
  readonly directory: string
  readonly transport: 'mesh' | 'tcp'
  readonly log: 'level' | 'file'
  readonly fsyncMs: number
  readonly snapshotThreshold: number
  readonly countWrites: boolean
  readonly bootstrap: boolean
}

if (process.argv[2] === undefined) process.exit(0)
const settings = JSON.parse(process.argv[2]) as ServerSettings
const components = { clock: systemClock, random: systemRandom, log: silentLogger }
const seeds = settings.peerPorts.map((_port, n) =>
  createHash('sha256').update(`benchmark server ${n}`).digest(),
)
const ids = seeds.map((seed) => nodeKey(seed).nodeId)
const id = ids[settings.number] ?? ''

async function openTransport(): Promise<Transport> {
  const { number, peerPorts } = settings
  const port = peerPorts[number] ?? 0
  if (settings.transport === 'tcp') {
    const transport = await TcpTransport.listen(components, { id, listen: `127.0.0.1:${port}` })
    transport.setPeers(new Map(ids.map((peer, n) => [peer, `127.0.0.1:${peerPorts[n]}`])))
    return transport
  }
  const mesh = await createMesh(components, {
    privateKeySeed: seeds[number] ?? new Uint8Array(),
    listenAddresses: [`/ip4/127.0.0.1/tcp/${port}`],
    format: LATEST_FORMAT,
  })
  const members = seeds.map((seed, n) => {
    const { nodeId, peerId } = nodeKey(seed)
    return { nodeId, peerId, addresses: [`/ip4/127.0.0.1/tcp/${peerPorts[n]}`] }
  })
  const baseComponents = { clock: systemClock, log: silentLogger }
  const membership = { version: LATEST_FORMAT, nodeId: id, rootPublicKey: '', members }
  const store = new Store()
  const proofs = new ManagerProofs({ ...baseComponents, store, mesh }, membership)
  const formats = new MemberFormats({ mesh, store }, id)
  const term = (): number => raft.term
  const histories = new HistoryWatch({ ...baseComponents, store, formats, term })
  const transport = new RaftTransport({ mesh, log: silentLogger })
  mesh.setMembers(members)
  // Wrap the transport in the same `AuthorityGate` as Skein's members, which accept only managers
  // as leaders.
  return new AuthorityGate({ ...baseComponents, transport, proofs, formats, histories, term })
}

function openLog(): LogStore {
  const location = join(settings.directory, 'log')
  const store: LogStore =
    settings.log === 'file'
      ? new FileLogStore({ location, random: systemRandom })
      : new ReservedLogStore({ location, dataDirectory: settings.directory, log: silentLogger })
  return settings.fsyncMs > 0 ? new SlowStore(store, settings.fsyncMs) : store
}

const machine = new KvMachine()
const stores = {
  logStore: openLog(),
  snapshotStore: new FileSnapshotStore({ directory: join(settings.directory, 'snapshots') }),
}
if (settings.bootstrap) {
  await Raft.bootstrap(
    stores,
    ids.map((member) => ({ id: member, address: '', suffrage: 'voter' })),
  )
}
let logWrites = 0
const metrics: MetricsSink = {
  count: (name, value) => {
    if (name === 'raft_log_writes_total') logWrites += value
  },
  gauge: () => {},
  timing: () => {},
}
const raft = await Raft.open(
  {
    ...components,
    ...stores,
    stateMachine: machine,
    transport: await openTransport(),
    ...(settings.countWrites ? { metrics } : {}),
  },
  { id, address: '', snapshotThreshold: settings.snapshotThreshold },
)
raft.onFatal((error) => {
  process.stderr.write(`${error.code} ${error.message}\n`)
  process.exit(1)
})

/** Maximum time to delay a rejection so that it can name the new leader. */
const HINT_WAIT_MS = 100

/** Waits until `isKnown` returns true, for at most `HINT_WAIT_MS`. */
async function waitForLeader(isKnown: () => boolean): Promise<void> {
  if (isKnown()) return
  const { promise, resolve } = Promise.withResolvers<void>()
  const unsubscribe = raft.onLeadership(() => {
    if (isKnown()) resolve()
  })
  const timer = systemClock.after(HINT_WAIT_MS, resolve)
  await promise
  timer.cancel()
  unsubscribe()
}

/** A client connection. Replies from one turn of the event loop are written together. */
class Client {
  readonly #socket: Socket
  #replies: Buffer[] = []
  /** Reads received in this turn of the event loop. They share one read index. */
  #reads: { readonly id: number; readonly key: string }[] = []

  constructor(socket: Socket) {
    this.#socket = socket
    socket.setNoDelay(true)
    socket.on('error', () => socket.destroy())
    socket.on(
      'data',
      createFrameParser((request, operation, content) =>
        this.#onRequest(request, operation, content),
      ),
    )
  }

  #onRequest(request: number, operation: number, content: Buffer): void {
    if (operation === OPERATION.put) {
      // Copy into Node's buffer pool. A dedicated buffer would cost more than the command itself.
      raft.apply(Buffer.from(content)).then(
        () => this.#reply(encodeFrame(request, OUTCOME.ok)),
        (error: unknown) => void this.#fail(request, error),
      )
    } else if (operation === OPERATION.get) {
      if (this.#reads.length === 0) setImmediate(() => void this.#read())
      this.#reads.push({ id: request, key: content.toString('latin1') })
    } else if (operation === OPERATION.transfer) {
      raft.transferLeadership().then(
        () => this.#reply(encodeFrame(request, OUTCOME.ok)),
        (error: unknown) => void this.#fail(request, error),
      )
    } else {
      const leader = raft.leader === undefined ? -1 : ids.indexOf(raft.leader)
      const status = JSON.stringify({ ...raft.stats(), leader, number: settings.number, logWrites })
      this.#reply(encodeFrame(request, OUTCOME.ok, Buffer.from(status)))
    }
  }

  async #read(): Promise<void> {
    const reads = this.#reads
    this.#reads = []
    try {
      await raft.waitApplied(await raft.readIndex())
      for (const read of reads) this.#reply(encodeFrame(read.id, OUTCOME.ok, machine.get(read.key)))
    } catch (error) {
      for (const read of reads) void this.#fail(read.id, error)
    }
  }

  async #fail(request: number, error: unknown): Promise<void> {
    // UNAVAILABLE means that a leadership transfer is in progress, so, as with NOT_LEADER, the
    // request had no effect. The rejection names the new leader, because a client that keeps
    // retrying on this server would delay the transfer.
    const isTransferring = isSwarmError(error, 'UNAVAILABLE')
    const shouldRedirect = isTransferring || isSwarmError(error, 'NOT_LEADER')
    if (shouldRedirect) {
      await waitForLeader(
        () => raft.leader !== undefined && !(isTransferring && raft.leader === id),
      )
    }
    const outcome = shouldRedirect ? OUTCOME.notLeader : OUTCOME.failed
    const leader = raft.leader === undefined ? -1 : ids.indexOf(raft.leader)
    this.#reply(encodeFrame(request, outcome, Buffer.from([leader & 0xff])))
  }

  #reply(reply: Buffer): void {
    this.#replies.push(reply)
    if (this.#replies.length > 1) return
    // If there is only one reply, send it immediately. If there are several, wait for the end of
    // this turn of the event loop and send them together.
    queueMicrotask(() => {
      if (this.#replies.length === 1) this.#flush()
      else setImmediate(() => this.#flush())
    })
  }

  #flush(): void {
    const replies = this.#replies
    this.#replies = []
    this.#socket.write(replies.length === 1 ? (replies[0] ?? '') : Buffer.concat(replies))
  }
}

createServer((socket) => void new Client(socket)).listen(settings.clientPort, '127.0.0.1', () =>
  process.stdout.write('ready\n'),
)
process.on('SIGTERM', () => {
  void raft.shutdown().then(() => process.exit(0))
})
