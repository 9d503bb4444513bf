/**
 * A test fixture for `api/` and `cli/`: an API server over a real store, with a single-node swarm,
 * an in-process proposer, in-memory images, and a small orchestrator that marks every task as
 * running immediately. It is not part of the daemon.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { systemClock, wallTimeText } from '../../base/clock.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom, type Random } from '../../base/random.ts'
import { EventLog } from '../../base/event-log.ts'
import { AllContainers, taskContainers } from '../../containers/all-containers.ts'
import { createOptionsCipher } from '../../volumes/option-encryption.ts'
import { VolumeStore } from '../../volumes/volume-store.ts'
import { updateCluster } from '../../control/commands/commands.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import type { Action, ProposeOptions, Proposer } from '../../store/transactions/transaction.ts'
import type { ApiComponents, RouteComponents } from '../components.ts'
import type { NodeRevocation } from '../../cluster/roles/node-revocation.ts'
import type { SwarmStatus } from '../../cluster/swarm-status.ts'
import type {
  InitRequest,
  ReplicaFreshness,
  SwarmContext,
  SwarmControl,
  SwarmManagement,
  SwarmUpgrade,
} from '../../cluster/interfaces.ts'
import * as features from '../../daemon/features.ts'
import { addDeploymentLoop } from '../../features/deployments/feature.ts'
import { FakeLeadership, testLoops } from '../../store/testing/loops.ts'
import { createApiServer } from '../server.ts'
import { MemoryImages } from './memory-images.ts'
import { startSimpleOrchestrator } from './simple-orchestrator.ts'
import { STAND_INS } from './stand-ins.ts'

/** The description of the fixture's only node. */
export const DESCRIPTION: NodeDescription = {
  hostname: 'goose',
  platform: { os: 'linux', architecture: 'x86_64' },
  resources: { nanoCpus: 2e9, memoryBytes: 4 * 1024 ** 3 },
  engineVersion: '0.1.0',
  engineLabels: {},
  executor: { name: 'process', isolation: 'chroot', reason: 'test' },
  balancer: { name: 'userspace', reason: 'test' },
}

const INACTIVE: SwarmStatus = {
  state: 'inactive',
  nodeId: '',
  nodeAddress: '',
  controlAvailable: false,
  error: '',
  remoteManagers: [],
}

const TOKEN_DIGEST = '1yqdk51wvhu2jowxkvgfft3r2n3e7ynuzqh16lmwqn3lq9dz46'

/** Applies each transaction to the store immediately, as one log entry. */
class LocalProposer implements Proposer {
  readonly store: Store
  readonly #random: Random

  constructor(store: Store, random: Random) {
    this.store = store
    this.#random = random
  }

  propose(
    actions: readonly Action[],
    options: ProposeOptions = {},
  ): Promise<{ readonly index: number }> {
    const result = this.store.applyTransaction(
      {
        requestId: options.requestId ?? newIdentifier(this.#random),
        at: wallTimeText(systemClock.wallMs()),
        actions,
        origin: options.origin,
      },
      this.store.index + 1,
      LATEST_FORMAT,
    )
    if (result.ok) return Promise.resolve({ index: result.index })
    return Promise.reject(new SwarmError(result.code, result.message))
  }
}

/** A single-node swarm. */
export class LocalSwarm implements SwarmControl, SwarmManagement {
  readonly management = this
  readonly store = new Store()
  readonly random = seededRandom(7)
  readonly proposer = new LocalProposer(this.store, this.random)
  #status = INACTIVE
  #secrets = { worker: 1, manager: 1 }
  #unlockKeys = 0
  /** The roles of the one-time tokens created so far. */
  readonly oneTimeTokens: string[] = []
  /** Nodes that do not run the newest release. */
  outdatedNodes: readonly string[] = []
  /** The format of the next swarm that `init` creates. */
  format: number = LATEST_FORMAT

  status(): SwarmStatus {
    return this.#status
  }

  /** Lets a test make this node behave as a worker. */
  setControlAvailable(controlAvailable: boolean): void {
    this.#status = { ...this.#status, controlAvailable }
  }

  async init(request: InitRequest): Promise<string> {
    if (this.#status.state === 'active') throw new SwarmError('ALREADY_SWARM_MEMBER', 'member')
    const nodeId = newIdentifier(this.random)
    const host = (request.advertiseAddress || '127.0.0.1').replace(/:\d+$/, '')
    await this.proposer.propose([
      {
        type: 'create',
        table: 'cluster',
        object: {
          id: newIdentifier(this.random),
          spec: request.spec ?? { Name: 'default' },
          rootPublicKey: this.random.bytes(32),
          sealedSecrets: new Uint8Array(),
          addressPools: request.addressPools,
          subnetSize: request.subnetSize,
          format: this.format,
          ...withoutUndefined({ dataPathPort: request.dataPathPort }),
        },
      },
    ])
    this.#status = {
      state: 'active',
      nodeId,
      nodeAddress: host,
      controlAvailable: true,
      error: '',
      remoteManagers: [{ nodeId, address: `${host}:2377` }],
    }
    await this.addNode({ id: nodeId, role: 'manager', host })
    return nodeId
  }

  /** Adds a member that exists only in the store. */
  async addNode(node: {
    readonly id?: string
    readonly role: 'manager' | 'worker'
    readonly host: string
    readonly state?: 'ready' | 'down'
    readonly hostname?: string
  }): Promise<string> {
    const id = node.id ?? newIdentifier(this.random)
    const object = { id, box: new Uint8Array() }
    const dataKey: Action = { type: 'create', table: 'managerKeys', object }
    await this.proposer.propose([
      {
        type: 'create',
        table: 'nodes',
        object: {
          id,
          spec: { Labels: {}, Role: node.role, Availability: 'active' },
          peerId: `12D3Koo${id}`,
          addresses: [`/ip4/${node.host}/tcp/2377`],
          advertiseHost: node.host,
          description: { ...DESCRIPTION, hostname: node.hostname ?? DESCRIPTION.hostname },
          status: { state: node.state ?? 'ready', message: '' },
        },
      },
      ...(node.role === 'manager' ? [dataKey] : []),
    ])
    return id
  }

  async update(request: Parameters<typeof updateCluster>[1]): Promise<void> {
    await this.proposer.propose(updateCluster(this.store, request))
  }

  reach(_nodeId: string, address: string): Promise<boolean> {
    return Promise.resolve(address.startsWith('127.'))
  }

  unlock(): Promise<void> {
    return Promise.reject(new SwarmError('FAILED_PRECONDITION', 'swarm is not locked'))
  }

  unlockKey(): Promise<string> {
    return Promise.resolve(this.#unlockKeys === 0 ? '' : `SWMKEY-1-${this.#unlockKeys}`)
  }

  newUnlockKey(): Promise<void> {
    this.#unlockKeys += 1
    return Promise.resolve()
  }

  sealBackup(
    ciphertext: Uint8Array,
  ): Promise<{ readonly key: string; readonly ciphertext: Uint8Array }> {
    return Promise.resolve({ key: 'key', ciphertext })
  }

  openBackup(key: string, ciphertext: Uint8Array): Promise<Uint8Array> {
    if (key === 'key') return Promise.resolve(ciphertext)
    return Promise.reject(new SwarmError('INVALID_ARGUMENT', 'backup: the key is wrong'))
  }

  async rotateRoot(): Promise<void> {
    const cluster = this.store.cluster()
    if (cluster === undefined) throw new SwarmError('NOT_SWARM_MEMBER', 'not a member')
    const { meta, ...draft } = cluster
    const object = { ...draft, rootPublicKey: this.random.bytes(32) }
    await this.proposer.propose([
      { type: 'update', table: 'cluster', object, version: meta.version },
    ])
  }

  async revoke(id: string): Promise<NodeRevocation> {
    const node = this.store.get('nodes', id)
    await this.proposer.propose([{ type: 'remove', table: 'nodes', id }])
    const services = [{ name: 'web', variables: ['PASSWORD'], registries: [], volumes: [] }]
    const { hostname: name = '' } = node?.description ?? {}
    return { name, wasManager: false, secrets: ['db'], services }
  }

  join(request: { readonly token: string }): Promise<void> {
    if (this.#status.state === 'active') {
      return Promise.reject(new SwarmError('ALREADY_SWARM_MEMBER', 'member'))
    }
    if (!/^SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}$/.test(request.token)) {
      return Promise.reject(new SwarmError('INVALID_ARGUMENT', 'invalid join token'))
    }
    this.#status = {
      ...INACTIVE,
      state: 'active',
      nodeId: newIdentifier(this.random),
      nodeAddress: '127.0.0.3',
    }
    return Promise.resolve()
  }

  leave(options: { readonly force: boolean }): Promise<void> {
    if (this.#status.state !== 'active') {
      return Promise.reject(new SwarmError('NOT_SWARM_MEMBER', 'none'))
    }
    if (this.#status.controlAvailable && !options.force) {
      return Promise.reject(
        new SwarmError(
          'FAILED_PRECONDITION',
          'You are attempting to leave the swarm on a node that is participating as a manager. ' +
            'Use `--force` to suppress this message.',
        ),
      )
    }
    this.#status = INACTIVE
    return Promise.resolve()
  }

  joinTokens(): Promise<{ readonly worker: string; readonly manager: string }> {
    const token = (kind: 'worker' | 'manager'): string =>
      `SWMTKN-1-${TOKEN_DIGEST}-${`${kind}${this.#secrets[kind]}`.padEnd(25, '0')}`
    return Promise.resolve({ worker: token('worker'), manager: token('manager') })
  }

  labelledToken({ id }: { readonly id: string }): Promise<string> {
    return Promise.resolve(`SWMTKN-1-${TOKEN_DIGEST}-${id}`)
  }

  createOneTimeToken(role: 'worker' | 'manager'): Promise<string> {
    const secret = newIdentifier(this.random)
    this.oneTimeTokens.push(role)
    return Promise.resolve(`SWMTKN-1-${TOKEN_DIGEST}-${secret}`)
  }

  upgrade({ force }: { readonly force: boolean }): Promise<SwarmUpgrade> {
    const without = this.outdatedNodes
    if (without.length === 0 || force) return Promise.resolve({ release: '7.8.9', without })
    return Promise.reject(new SwarmError('FAILED_PRECONDITION', `swarm: lacks ${without.join()}`))
  }

  rotateJoinTokens(which: { readonly worker: boolean; readonly manager: boolean }): Promise<void> {
    this.#secrets = {
      worker: this.#secrets.worker + (which.worker ? 1 : 0),
      manager: this.#secrets.manager + (which.manager ? 1 : 0),
    }
    return Promise.resolve()
  }

  leaderId(): string | undefined {
    return this.#status.nodeId === '' ? undefined : this.#status.nodeId
  }

  freshness(): ReplicaFreshness {
    return { isCurrent: this.#status.state === 'active' }
  }

  reachability(): 'reachable' {
    return 'reachable'
  }
}

/** The store whose deployments are carried out, if it is not that of the fixture's swarm. */
type Replica = Pick<SwarmContext, 'store' | 'proposer'>

/** A running server and its components. */
export interface ApiFixture {
  readonly swarm: LocalSwarm
  readonly images: MemoryImages
  readonly components: RouteComponents
  readonly socketPath: string
  readonly connect: RouteComponents['connect']
  /** Decides whether this node carries out deployments. */
  readonly leadership: FakeLeadership
  close(): Promise<void>
}

/**
 * Starts a server on a socket in a temporary directory. It has the routes of every feature, but
 * opens only `deployments`, so `extra` must include the components of others that the test calls.
 */
export async function startFixture(
  extra: Partial<ApiComponents & { replica: Replica }> & Readonly<Record<string, unknown>> = {},
): Promise<ApiFixture> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-api-'))
  const socketPath = join(directory, 'skein.sock')
  const swarm = new LocalSwarm()
  const images = new MemoryImages()
  const base = { clock: systemClock, log: silentLogger, events: new EventLog(systemClock) }
  const components: RouteComponents = {
    ...base,
    ...STAND_INS,
    connect: (caller) => server.connect(caller),
    features: Object.values(features),
    swarm,
    context: () => {
      const { state, nodeId } = swarm.status()
      const leaderFailures = { fetch: () => Promise.resolve([]) }
      return state === 'active'
        ? { nodeId, store: swarm.store, proposer: swarm.proposer, leaderFailures }
        : undefined
    },
    onCommit: (listener) => swarm.store.onCommit(listener),
    images,
    volumes: await VolumeStore.open(
      {
        ...base,
        random: seededRandom(13),
        seal: createOptionsCipher({ random: seededRandom(12) }, directory),
      },
      directory,
    ),
    describe: () => DESCRIPTION,
    containers: new AllContainers([
      taskContainers(() => swarm.store.find('tasks', 'nodeId', swarm.status().nodeId)),
    ]),
    dataDirectory: directory,
    socketPath,
    random: seededRandom(11),
    ...extra,
  }
  const stop = startSimpleOrchestrator(swarm)
  const server = await createApiServer(components, { socketPath })
  const leadership = new FakeLeadership()
  const loops = startDeployments(components, extra.replica ?? swarm, leadership)
  return {
    swarm,
    images,
    components,
    socketPath,
    connect: components.connect,
    leadership,
    close: async () => {
      stop()
      await loops[Symbol.asyncDispose]()
      await server.close()
      await rm(directory, { recursive: true, force: true })
    },
  }
}

function startDeployments(
  components: RouteComponents,
  { store, proposer }: Replica,
  raft: FakeLeadership,
): AsyncDisposable {
  const loops = testLoops({ store, clock: components.clock, raft })
  const listening = Promise.resolve(components.connect)
  addDeploymentLoop({ ...components, nodeId: 'n0', store, proposer, loops, listening })
  return loops
}
