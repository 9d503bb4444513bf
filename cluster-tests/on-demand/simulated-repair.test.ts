/** Replaces managers in a swarm of simulated nodes, with a second fault during each replacement. */
import test from 'ava'
import { SimulatedSwarm } from '../../src/cluster/testing/simulation/simulated-swarm.ts'
import { defined } from '../../src/base/assert.ts'
import { TEST_SEED } from '../../src/base/testing/seed.ts'
import type { SwarmMember } from '../../src/cluster/member.ts'
import { votersOf } from '../../src/cluster/roles/votes.ts'
import type { SimulatedNode } from '../../src/cluster/testing/simulation/simulated-node.ts'
import { SERVER_CPU } from '../../src/mesh/testing/simulation/simulated-process.ts'
import { versionOfSpec } from '../../src/store/specs/spec-version.ts'
import { proposeContended } from '../../src/store/transactions/contended-proposal.ts'

const LIMIT_MS = 240_000
const ROUNDS = 20
const FAULTS = ['candidate dies', 'candidate is cut off', 'leader reboots', 'manager returns']

class Scenario extends SimulatedSwarm {
  readonly #count: number

  constructor(count: number) {
    const cpus = { managerCpu: SERVER_CPU, workerCpu: SERVER_CPU }
    super({ seed: TEST_SEED, nodes: count + (count + 1) / 2, latencyMs: 5, ...cpus })
    this.#count = count
  }

  override get leader(): SimulatedNode | undefined {
    return this.running.find(({ member }) => member?.raft.role === 'leader')
  }

  get #member(): SwarmMember {
    return defined(this.leader?.member, 'leader')
  }

  get #candidate(): SimulatedNode | undefined {
    return this.nodes.find(({ id }) => this.leader?.member?.store.get('nodes', id)?.promotion)
  }

  /** Starts with one manager, and lets the swarm promote the others. */
  async form(): Promise<void> {
    await this.simulation.complete('the swarm is formed', this.#configure(), LIMIT_MS)
    const candidate = await this.#nextCandidate()
    await this.#untilVoter(candidate)
    this.cutPower(candidate)
    await this.#untilRepaired('a candidate dies during growth', [])
    await this.#boot(this.nodes)
    await this.#untilRepaired('growth', [])
  }

  /** Loses as many managers as the swarm can survive. */
  async round(): Promise<void> {
    const { rng, simulation, network } = this
    const voters = votersOf(this.#member)
    for (let lost = 0; lost < (this.#count - 1) / 2; lost += 1)
      this.cutPower(rng.pick(this.running.filter(({ id }) => voters.includes(id))))
    const candidate = await this.#nextCandidate()
    const leader = defined(this.leader, 'leader')
    await (rng.chance(0.5) ? simulation.runFor(rng.integer(0, 200)) : this.#untilVoter(candidate))
    const fault = rng.pick(FAULTS)
    const isCutOff = fault === 'candidate is cut off'
    if (isCutOff) network.partition((from, to) => [from, to].includes(candidate.ip))
    if (fault === 'candidate dies') this.cutPower(candidate)
    if (fault === 'manager returns') await this.#boot(this.nodes)
    if (fault === 'leader reboots') {
      this.cutPower(leader)
      await this.#boot([leader])
    }
    await this.#untilRepaired(fault, isCutOff ? [candidate] : [])
    network.partition()
    await this.#boot(this.nodes)
    await this.#untilRepaired(`healing (${fault})`, [])
  }

  async #nextCandidate(): Promise<SimulatedNode> {
    await this.simulation.runUntil('a promotion', () => this.#candidate !== undefined, LIMIT_MS)
    return defined(this.#candidate, 'candidate')
  }

  /** This usually ends while Raft's configuration is joint. */
  async #untilVoter({ id }: SimulatedNode): Promise<void> {
    await this.simulation.runUntil('a vote', () => votersOf(this.#member).includes(id), LIMIT_MS)
  }

  async #configure(): Promise<void> {
    const first = defined(this.nodes[0], 'first node')
    await first.init()
    for (const node of this.nodes.slice(1)) await node.join(first, 'worker')
    const { store, proposer } = this.#member
    await proposeContended(proposer, () =>
      store.list('nodes').map(({ meta, ...node }) => {
        const object = { ...node, spec: { ...node.spec, Labels: { 'skein.manager': 'candidate' } } }
        return { type: 'update', table: 'nodes', object, version: meta.version }
      }),
    )
    const cluster = defined(store.cluster(), 'cluster')
    const spec = { ...cluster.spec, Managers: this.#count, ManagerTimeout: 10e9 }
    await first.swarm.management.update({ spec, version: versionOfSpec(cluster) })
  }

  async #boot(nodes: readonly SimulatedNode[]): Promise<void> {
    const booting = nodes.filter(({ member }) => member === undefined).map((node) => node.boot())
    await this.simulation.complete('the nodes have booted', Promise.all(booting), LIMIT_MS)
  }

  /** Waits until all live nodes agree on a full set of live managers, and only those have keys. */
  async #untilRepaired(event: string, cutOff: readonly SimulatedNode[]): Promise<void> {
    const live = this.running.flatMap((node) => (cutOff.includes(node) ? [] : (node.member ?? [])))
    const agrees = (member: SwarmMember): boolean => {
      const managers = live.flatMap(({ nodeId, role }) => (role === 'manager' ? nodeId : []))
      const holders = member.store.list('managerKeys').map(({ id }) => id)
      return [managers, votersOf(member), holders].every(
        (ids) => ids.length === this.#count && ids.every((id) => managers.includes(id)),
      )
    }
    const isRepaired = (): boolean =>
      this.leader !== undefined && this.#candidate === undefined && live.every(agrees)
    await this.simulation.runUntil(`the repair after: ${event}`, isRepaired, LIMIT_MS)
  }
}

for (const count of [3, 5]) {
  test.serial(`a swarm keeps ${count} managers through random faults`, async (t) => {
    t.timeout(600_000)
    using scenario = new Scenario(count)
    await scenario.form()
    for (let round = 0; round < ROUNDS; round += 1) await scenario.round()
    t.deepEqual(scenario.errors, [])
  })
}
