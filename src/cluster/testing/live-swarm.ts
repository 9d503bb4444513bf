/**
 * Runs the members of one swarm in this process, with real files and loopback ports but no
 * containers.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { defined } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom, systemRandom } from '../../base/random.ts'
import { until } from '../../base/testing/until.ts'
import { freePort } from '../../network/testing/conformance-peers.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import { withRole } from '../../store/demotion.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { nodeDraft } from '../../store/testing/fixtures.ts'
import { currentCluster } from '../keys/cluster-keys.ts'
import type { SwarmMember } from '../member.ts'
import { Swarm } from '../swarm.ts'
import type { AttachedServices } from '../swarm-state.ts'
import { votersOf } from '../roles/votes.ts'

const COMMON_OPTIONS = { listenAddress: '', advertiseAddress: '', availability: 'active' } as const
const INIT = {
  ...COMMON_OPTIONS,
  forceNewCluster: false,
  addressPools: ['10.240.0.0/16'],
  subnetSize: 24,
}

/** A node with the host name `name`, which can be stopped and started again. */
export class LiveNode {
  readonly name: string
  readonly address: string
  readonly directory: string
  #swarm: Swarm<AttachedServices> | undefined
  id = ''

  constructor(name: string, location: { readonly address: string; readonly directory: string }) {
    this.name = name
    this.address = location.address
    this.directory = location.directory
  }

  get swarm(): Swarm<AttachedServices> {
    return defined(this.#swarm, `running node ${this.name}`)
  }

  get member(): SwarmMember {
    const { member } = this.swarm
    if (member !== undefined) return member
    throw new Error(`node ${this.name} is not a member: ${JSON.stringify(this.swarm.status())}`)
  }

  /** The names of the swarm's labels in this node's replica. */
  get labels(): readonly string[] {
    return Object.keys(this.member.store.cluster()?.spec.Labels ?? {})
  }

  async start(
    overrides: Partial<ConstructorParameters<typeof Swarm<AttachedServices>>[0]> = {},
  ): Promise<void> {
    const description = { ...nodeDraft('').description, hostname: this.name }
    // Seeded, so that two forced clusters never pick the same history.
    const seeded = seededRandom(this.name.charCodeAt(0))
    const integer = (bound: number): number => seeded.integer(bound)
    this.#swarm = await new Swarm<AttachedServices>(
      {
        clock: systemClock,
        random: { integer, bytes: (length) => systemRandom.bytes(length) },
        log: silentLogger,
        describe: () => description,
        attach: () => Promise.resolve({ stop: () => Promise.resolve() }),
        abandonTasks: () => Promise.resolve(),
        isHostStopping: () => Promise.resolve(true),
        assertSpace: () => Promise.resolve(),
        ...overrides,
      },
      { dataDirectory: this.directory, listenAddress: this.address, advertiseAddress: '' },
    ).resume()
  }

  async stop(): Promise<void> {
    await this.#swarm?.close()
    this.#swarm = undefined
  }

  /** Starts the node, and joins it to the manager's swarm. */
  async join(manager: LiveNode, role: 'manager' | 'worker'): Promise<void> {
    const tokens = await manager.swarm.management.joinTokens()
    await this.start()
    const token = tokens[role]
    await this.swarm.join({ ...COMMON_OPTIONS, remoteAddresses: [manager.address], token })
    this.id = this.member.nodeId
  }

  async forceNewCluster(): Promise<void> {
    await this.swarm.init({ ...INIT, forceNewCluster: true })
  }

  /** Another node's record in this node's replica. */
  nodeRecord({ id }: LiveNode): Node | undefined {
    return this.member.store.get('nodes', id)
  }

  /**
   * Adds a label to the swarm, which requires a quorum. Also shortens the heartbeat period so that
   * unresponsive nodes are marked as down after 2 s.
   */
  write(label: string): Promise<void> {
    const { store, proposer } = this.member
    return proposeContended(proposer, () => {
      const { meta, spec, ...cluster } = currentCluster(store)
      const Labels = { ...spec.Labels, [label]: '' }
      const object = { ...cluster, spec: { ...spec, Labels, Dispatcher: { HeartbeatPeriod: 1e9 } } }
      return [{ type: 'update', table: 'cluster', object, version: meta.version }]
    })
  }

  demote(other: LiveNode): Promise<void> {
    return proposeContended(this.member.proposer, () => [
      withRole(defined(this.nodeRecord(other), other.name), 'worker'),
    ])
  }
}

type LiveSwarm = Readonly<Record<'a' | 'b' | 'c' | 'd', LiveNode>> & AsyncDisposable

/**
 * Creates the nodes `a` to `d` and starts the first `managers + workers` of them. `a` initialises
 * the swarm and the others join it.
 */
export async function liveSwarm(managers: number, workers = 0): Promise<LiveSwarm> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-live-'))
  const createNode = async (name: string): Promise<LiveNode> => {
    const address = `127.0.0.1:${await freePort()}`
    return new LiveNode(name, { address, directory: join(directory, name) })
  }
  const nodes = {
    a: await createNode('a'),
    b: await createNode('b'),
    c: await createNode('c'),
    d: await createNode('d'),
  }
  const { a, b, c, d } = nodes
  await a.start()
  a.id = await a.swarm.init(INIT)
  const others = [b, c, d].slice(0, managers + workers - 1)
  for (const [position, node] of others.entries()) {
    await node.join(a, position + 1 < managers ? 'manager' : 'worker')
  }
  const all = [a, ...others]
  const isFormed = ({ member }: LiveNode): boolean =>
    votersOf(member).length === managers &&
    member.mesh.peers().filter(({ reachable }) => reachable).length === others.length
  await until(() => all.every(isFormed))
  return {
    ...nodes,
    async [Symbol.asyncDispose](): Promise<void> {
      await Promise.all(Object.values(nodes).map((node) => node.stop()))
      await rm(directory, { recursive: true, force: true })
    },
  }
}
