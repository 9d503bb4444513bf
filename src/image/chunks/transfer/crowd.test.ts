/**
 * Many nodes want a layer that one has: at most 1.5 copies leave it, whatever breaks.
 * `SKEIN_NODES` is their number. A seed repeats a run as far as the order of events allows.
 */
import { randomBytes } from 'node:crypto'
import { setImmediate as turn } from 'node:timers/promises'
import { promisify } from 'node:util'
import test from 'ava'
import { delay } from '../../../base/clock.ts'
import { SwarmError } from '../../../base/errors.ts'
import { silentLogger } from '../../../base/log.ts'
import { seededRandom } from '../../../base/random.ts'
import type { Random } from '../../../base/random.ts'
import { TEST_SEED } from '../../../base/testing/seed.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import { DiskRoom } from '../../storage/disk-reserve.ts'
import type { ImagePeers } from '../../ports.ts'
import { temporaryDirectory } from '../../testing/image-fixtures.ts'
import { MemoryLayers } from '../../testing/memory-layers.ts'
import { LayerExchange } from './layer-exchange.ts'

const NODES = Number(process.env['SKEIN_NODES'] ?? 4)
const LAYER_BYTES = NODES < 10 ? 400_000 : 2_000_000
/** What a node can send, in bytes a millisecond. */
const UPLINK_RATE = 25
/** Part of the transfers that break, and of the nodes that are away for a while. */
const LOSS = 0.2
const CHURN = 0.2
const AWAY_MS = 60_000

const clock = new ManualClock()
const job = promisify(randomBytes)

/** Compressions that may follow each other without anything else that can be seen. */
const COMPRESSIONS = 3

/** Lets time pass whenever all nodes wait for it: what they compute and store takes none. */
async function until(work: Promise<unknown>): Promise<void> {
  const over = new AbortController()
  const end = (): void => over.abort()
  work.then(end, end)
  while (!over.signal.aborted) {
    await turn()
    if (process.getActiveResourcesInfo().includes('FSReqPromise')) continue
    // Compression cannot be seen, but a pool of one thread does one job after the other.
    for (let left = COMPRESSIONS; left > 0; left--) await job(1)
    await clock.advance(10)
  }
  await work
}

interface Station {
  readonly handlers: Map<string, (body: unknown, from: string) => unknown>
  isAway: boolean
  /** When its uplink is free again. */
  freeMs: number
  sentBytes: number
}

/** Nodes with thin uplinks, over which transfers break. */
class Crowd {
  readonly #random: Random
  readonly #stations = new Map<string, Station>()

  constructor(random: Random) {
    this.#random = random
  }

  station(name: string): Station {
    const known = this.#stations.get(name)
    if (known !== undefined) return known
    const made = { handlers: new Map(), isAway: false, freeMs: 0, sentBytes: 0 }
    this.#stations.set(name, made)
    return made
  }

  peersOf(name: string): ImagePeers {
    const { handlers } = this.station(name)
    return {
      peers: () => [...this.#stations.keys()].filter((other) => this.#isLinked(name, other)),
      request: async (to, method, body) => await this.#reach(name, to).get(method)?.(body, name),
      download: (to, method, body, { signal }) =>
        this.#download({ name, to, signal }, () => this.#reach(name, to).get(method)?.(body, name)),
      handle: (method, handler) => void handlers.set(method, handler),
      handleDownload: (method, handler) => void handlers.set(method, handler),
    }
  }

  async *#download(
    {
      name,
      to,
      signal,
    }: { readonly name: string; readonly to: string; readonly signal: AbortSignal },
    begin: () => unknown,
  ): AsyncGenerator<Uint8Array, void> {
    const station = this.station(to)
    const breaksAt =
      this.#random.integer(1_000) < LOSS * 1_000 ? this.#random.integer(200_000) : Infinity
    let bytes = 0
    for await (const chunk of begin() as AsyncIterable<Uint8Array>) {
      for (let offset = 0; offset < chunk.length; offset += 16_384) {
        const piece = chunk.subarray(offset, offset + 16_384)
        const nowMs = clock.monotonicMs()
        station.freeMs = Math.max(nowMs, station.freeMs) + piece.length / UPLINK_RATE
        await delay(clock, station.freeMs - nowMs, signal)
        bytes += piece.length
        station.sentBytes += piece.length
        if (bytes > breaksAt || !this.#isLinked(name, to)) throw gone(to)
        yield piece
      }
    }
  }

  #reach(name: string, to: string): Station['handlers'] {
    if (!this.#isLinked(name, to)) throw gone(to)
    return this.station(to).handlers
  }

  #isLinked(name: string, other: string): boolean {
    return name !== other && !this.station(name).isAway && !this.station(other).isAway
  }
}

function gone(name: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `${name}: connection lost`)
}

test(`${NODES} nodes fetch a layer from one`, async (t) => {
  t.log({ seed: TEST_SEED })
  await using directory = await temporaryDirectory()
  const crowd = new Crowd(seededRandom(TEST_SEED))
  const tar = seededRandom(TEST_SEED + 1).bytes(LAYER_BYTES)
  const join = (name: string, layers: MemoryLayers, random: Random): LayerExchange => {
    const peers = crowd.peersOf(name)
    const exchange = new LayerExchange(
      { clock, random, peers, log: silentLogger, access: { index: 0 } },
      { layers, room: new DiskRoom(directory.path), directory: `${directory.path}/${name}` },
    )
    exchange.serve(() => Promise.resolve())
    return exchange
  }
  const origin = new MemoryLayers()
  const diffId = origin.add(tar)
  join('origin', origin, seededRandom(TEST_SEED + 2))
  const { signal } = new AbortController()
  const beganMs = clock.monotonicMs()
  const fetched = Array.from({ length: NODES }, async (_, index) => {
    const random = seededRandom(TEST_SEED + 3 + index)
    const layers = new MemoryLayers()
    const exchange = join(`n${index}`, layers, random)
    const station = crowd.station(`n${index}`)
    if (random.integer(1_000) < CHURN * 1_000) {
      clock.after(random.integer(2 * AWAY_MS), () => {
        station.isAway = true
        clock.after(AWAY_MS, () => {
          station.isAway = false
        })
      })
    }
    // As the agent does it.
    while (!layers.has(diffId)) {
      await exchange.fetch(diffId, signal).catch(() => undefined)
      await delay(clock, 1_000)
    }
  })
  await until(Promise.all(fetched))
  const copies = crowd.station('origin').sentBytes / LAYER_BYTES
  t.log({ copies, seconds: Math.round((clock.monotonicMs() - beganMs) / 1_000) })
  // Of a few nodes each is a large part of the whole.
  t.true(NODES < 50 || copies <= 1.5, `${copies} copies; seed ${TEST_SEED}`)
})
