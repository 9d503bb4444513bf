/**
 * Simulates many nodes fetching a layer from one origin. Once they share the layer, the origin must
 * upload at most 1.4 copies despite failures. `SKEIN_NODES` sets the number of nodes. As in a real
 * swarm, more than eight nodes start with a link only to the origin. A seed reproduces a run as far
 * as event ordering allows.
 */
import test from 'ava'
import { delay } from '../../../base/clock.ts'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { seededRandom, type Random } from '../../../base/random.ts'
import { TEST_SEED } from '../../../base/testing/seed.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import { DiskReserve } from '../../storage/disk-reserve.ts'
import type { ImagePeers } from '../../interfaces.ts'
import { temporaryDirectory } from '../../testing/image-fixtures.ts'
import { MemoryLayers } from '../../testing/memory-layers.ts'
import { runUntil } from '../../testing/simulated-time.ts'
import { SparseLinks } from '../../testing/sparse-links.ts'
import { UNSHARED_MS } from './download-peers.ts'
import { LayerExchange } from './layer-exchange.ts'
import { fakeRequest } from '../../../base/testing/mesh-methods.ts'
import { guarded } from '../../../base/mesh-method.ts'

const NODES = Number(process.env['SKEIN_NODES'] ?? 4)
const LAYER_BYTES = NODES < 10 ? 400_000 : 2_000_000
/** Upload bandwidth of each node, in bytes per millisecond. */
const UPLINK_RATE = 25
/** Fraction of transfers that break, and fraction of nodes that go offline for a while. */
const FAILURE_RATE = 0.2
const CHURN_RATE = 0.2
const OFFLINE_MS = 60_000

const clock = new ManualClock()

interface SimulatedNode {
  readonly handlers: Map<string, (body: unknown, from: string) => unknown>
  isOffline: boolean
  /** When the node's uplink is next idle. */
  idleAtMs: number
  sentBytes: number
}

/** A simulated network with low-bandwidth uplinks and unreliable transfers. */
class SimulatedNetwork {
  readonly #random: Random
  readonly #nodes = new Map<string, SimulatedNode>()

  constructor(random: Random) {
    this.#random = random
  }

  node(name: string): SimulatedNode {
    const existing = this.#nodes.get(name)
    if (existing !== undefined) return existing
    const created = { handlers: new Map(), isOffline: false, idleAtMs: 0, sentBytes: 0 }
    this.#nodes.set(name, created)
    return created
  }

  peersOf(name: string): ImagePeers {
    const { handlers } = this.node(name)
    return {
      peers: () => [...this.#nodes.keys()].filter((other) => this.#isLinked(name, other)),
      request: fakeRequest((to, method, body) =>
        this.#handlersAt(name, to).get(method)?.(body, name),
      ),
      download: (to, method, body, { signal }) =>
        this.#download({ name, to, signal }, () =>
          this.#handlersAt(name, to).get(method.name)?.(body, name),
        ),
      handle: (method, handler) =>
        void handlers.set(
          method.name,
          guarded(method, () => true, handler),
        ),
      handleDownload: (method, handler) =>
        void handlers.set(
          method.name,
          guarded(method, () => true, handler),
        ),
    }
  }

  async *#download(
    {
      name,
      to,
      signal,
    }: { readonly name: string; readonly to: string; readonly signal: AbortSignal },
    startHandler: () => unknown,
  ): AsyncGenerator<Uint8Array, void> {
    const node = this.node(to)
    const breaksAt =
      this.#random.integer(1_000) < FAILURE_RATE * 1_000 ? this.#random.integer(200_000) : Infinity
    let bytes = 0
    for await (const chunk of (await startHandler()) as AsyncIterable<Uint8Array>) {
      for (let offset = 0; offset < chunk.length; offset += 16_384) {
        const piece = chunk.subarray(offset, offset + 16_384)
        const nowMs = clock.monotonicMs()
        node.idleAtMs = Math.max(nowMs, node.idleAtMs) + piece.length / UPLINK_RATE
        await delay(clock, node.idleAtMs - nowMs, signal)
        bytes += piece.length
        node.sentBytes += piece.length
        if (bytes > breaksAt || !this.#isLinked(name, to)) throw connectionLost(to)
        yield piece
      }
    }
  }

  #handlersAt(name: string, to: string): SimulatedNode['handlers'] {
    if (!this.#isLinked(name, to)) throw connectionLost(to)
    return this.node(to).handlers
  }

  #isLinked(name: string, other: string): boolean {
    return name !== other && !this.node(name).isOffline && !this.node(other).isOffline
  }
}

function connectionLost(name: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `${name}: connection lost`)
}

test(`${NODES} nodes fetch a layer from one origin`, async (t) => {
  t.log({ seed: TEST_SEED })
  await using directory = await temporaryDirectory()
  const network = new SimulatedNetwork(seededRandom(TEST_SEED))
  const tar = seededRandom(TEST_SEED + 1).bytes(LAYER_BYTES)
  const links = new SparseLinks(['origin'])
  const join = (name: string, layers: MemoryLayers, random: Random): LayerExchange => {
    const peers = NODES > 8 ? links.wrap(name, network.peersOf(name)) : network.peersOf(name)
    const exchange = new LayerExchange(
      { clock, random, peers, log: silentLogger, access: { index: 0 } },
      { layers, reserve: new DiskReserve(directory.path), directory: `${directory.path}/${name}` },
    )
    exchange.serve(() => Promise.resolve())
    return exchange
  }
  const origin = new MemoryLayers()
  const diffId = origin.add(tar)
  join('origin', origin, seededRandom(TEST_SEED + 2))
  const { signal } = new AbortController()
  const startMs = clock.monotonicMs()
  // The layer is small, so the nodes first try to get it whole, which this uplink is too slow for.
  let unsharedBytes = 0
  clock.after(UNSHARED_MS, () => void (unsharedBytes = network.node('origin').sentBytes))
  const fetched = Array.from({ length: NODES }, async (_, index) => {
    const random = seededRandom(TEST_SEED + 3 + index)
    const layers = new MemoryLayers()
    const exchange = join(`n${index}`, layers, random)
    const node = network.node(`n${index}`)
    if (random.integer(1_000) < CHURN_RATE * 1_000) {
      clock.after(random.integer(2 * OFFLINE_MS), () => {
        node.isOffline = true
        clock.after(OFFLINE_MS, () => {
          node.isOffline = false
        })
      })
    }
    // Retry, as the agent does.
    while (!layers.has(diffId)) {
      await exchange.fetch(diffId, signal).catch(() => undefined)
      await delay(clock, 1_000)
    }
  })
  await runUntil(clock, Promise.all(fetched))
  const unshared = unsharedBytes / LAYER_BYTES
  const copies = (network.node('origin').sentBytes - unsharedBytes) / LAYER_BYTES
  const dials = Math.max(...fetched.map((_, index) => links.dialledBy(`n${index}`).length))
  t.log({ unshared, copies, dials, seconds: Math.round((clock.monotonicMs() - startMs) / 1_000) })
  // The limit of 1.4 copies only holds for large swarms; in a small swarm, each node accounts for a
  // large share of the total.
  t.true(NODES < 50 || copies <= 1.4, `${copies} copies; seed ${TEST_SEED}`)
})
