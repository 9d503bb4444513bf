/**
 * Measures the cost of relaying. It alternately sends the same data between two members over a
 * direct link and through a third member. Each member is a separate process. Prints one JSON line.
 *
 *   node bench/tunnel.ts [MiB per round, default 64] [rounds, default 5]
 */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { MeshHost } from '../src/mesh/mesh.ts'
import type { Member } from '../src/mesh/interfaces.ts'
import { until } from '../src/base/testing/until.ts'
import { loopbackMesh } from '../src/mesh/testing/swarm.ts'
import { unchecked } from '../src/base/testing/mesh-methods.ts'

const SCRIPT = fileURLToPath(import.meta.url)
const MIB = 1024 * 1024
/** An address that nothing listens on. */
const UNREACHABLE_ADDRESS = '/ip4/127.0.0.9/tcp/9'

interface CpuMs {
  readonly cpuMs: number
}

interface Round {
  readonly mibPerSecond: number
  readonly cpuMsPerMib: number
  readonly roundTripMs: number
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1_000
}

/** Runs a member in a child process. It receives data and follows its parent's instructions. */
async function serve(): Promise<void> {
  const mesh = await loopbackMesh()
  mesh.handle(unchecked('echo'), (body) => Promise.resolve(body))
  mesh.handleStream(unchecked('take'), async (_header, stream) => {
    let bytes = 0
    for await (const chunk of stream.source) bytes += chunk.length
    await stream.write(Buffer.from(String(bytes)))
  })
  process.on('message', (members: readonly Member[] | 'cpu') => {
    if (members === 'cpu') process.send?.({ cpuMs: cpuMs() })
    else mesh.setMembers(members)
  })
  process.on('disconnect', () => process.exit(0))
  process.send?.(mesh.self)
}

/** A sender (this process), a relay and a receiver. */
class Topology implements AsyncDisposable {
  readonly mesh: MeshHost
  readonly children: readonly ChildProcess[]
  readonly target: string

  private constructor(mesh: MeshHost, children: readonly ChildProcess[], target: string) {
    this.mesh = mesh
    this.children = children
    this.target = target
  }

  static async start(relayed: boolean): Promise<Topology> {
    const mesh = await loopbackMesh()
    const children = [fork(SCRIPT, ['member']), fork(SCRIPT, ['member'])]
    const members = await Promise.all(
      children.map(async (child) => (await once(child, 'message'))[0] as Member),
    )
    const [relay, target] = members
    if (relay === undefined || target === undefined)
      throw new Error('the two child members did not start')
    const hideIfRelayed = (member: Member): Member =>
      relayed ? { ...member, addresses: [UNREACHABLE_ADDRESS] } : member
    children[0]?.send([mesh.self, target])
    children[1]?.send([hideIfRelayed(mesh.self), relay])
    mesh.setMembers([relay, hideIfRelayed(target)])
    const via = relayed ? relay.nodeId : undefined
    await until(() =>
      mesh
        .peers()
        .some((peer) => peer.nodeId === target.nodeId && peer.reachable && peer.via === via),
    )
    return new Topology(mesh, children, target.nodeId)
  }

  async round(mib: number): Promise<Round> {
    const startCpuMs = await this.#cpuMs()
    const startMs = performance.now()
    const stream = await this.mesh.openStream(this.target, unchecked('take'), null)
    const block = Buffer.alloc(MIB, 7)
    for (let index = 0; index < mib; index += 1) await stream.write(block)
    await stream.end()
    let response = ''
    for await (const chunk of stream.source) response += Buffer.from(chunk).toString()
    if (Number(response) !== mib * MIB)
      throw new Error(`incomplete transfer: ${response} bytes received`)
    const seconds = (performance.now() - startMs) / 1_000
    const usedMs = (await this.#cpuMs()) - startCpuMs
    const roundTripMs = await this.#roundTripMs()
    return { mibPerSecond: mib / seconds, cpuMsPerMib: usedMs / mib, roundTripMs }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.mesh.close()
    for (const child of this.children) child.disconnect()
  }

  async #roundTripMs(): Promise<number> {
    const times: number[] = []
    for (let index = 0; index < 100; index += 1) {
      const startMs = performance.now()
      await this.mesh.request(this.target, unchecked('echo'), index)
      times.push(performance.now() - startMs)
    }
    return median(times)
  }

  async #cpuMs(): Promise<number> {
    const others = await Promise.all(
      this.children.map(async (child) => {
        const response = once(child, 'message')
        child.send('cpu')
        return ((await response)[0] as CpuMs).cpuMs
      }),
    )
    return others.reduce((sum, ms) => sum + ms, cpuMs())
  }
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? 0
}

function medians(rounds: readonly Round[]): Round {
  return {
    mibPerSecond: median(rounds.map((round) => round.mibPerSecond)),
    cpuMsPerMib: median(rounds.map((round) => round.cpuMsPerMib)),
    roundTripMs: median(rounds.map((round) => round.roundTripMs)),
  }
}

async function compare(mib: number, rounds: number): Promise<void> {
  await using direct = await Topology.start(false)
  await using relayed = await Topology.start(true)
  const results: { direct: Round[]; relayed: Round[] } = { direct: [], relayed: [] }
  await direct.round(mib)
  await relayed.round(mib)
  for (let index = 0; index < rounds; index += 1) {
    results.direct.push(await direct.round(mib))
    results.relayed.push(await relayed.round(mib))
  }
  const [directMedians, relayedMedians] = [medians(results.direct), medians(results.relayed)]
  const ratios = {
    throughput: relayedMedians.mibPerSecond / directMedians.mibPerSecond,
    cpu: relayedMedians.cpuMsPerMib / directMedians.cpuMsPerMib,
    roundTrip: relayedMedians.roundTripMs / directMedians.roundTripMs,
  }
  process.stdout.write(
    `${JSON.stringify({ direct: directMedians, relayed: relayedMedians, ratios })}\n`,
  )
}

if (process.argv[2] === 'member') await serve()
else await compare(Number(process.argv[2] ?? 64), Number(process.argv[3] ?? 5))
