/**
 * What this node knows about restic's locks: which are its own, and for how long it has known the
 * others. restic replaces a live lock every five minutes with one that has a new ID, so the age of
 * an ID shows how long its holder has been silent, without comparing clocks.
 *
 * Only the time during which the daemon runs is counted. Losing the file merely prolongs a wait.
 */
import { mkdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import * as z from 'zod'
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Clock } from '../../base/clock.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import type { Random } from '../../base/random.ts'

/** How long a lock must be silent before it is removed. An exclusive one blocks every backup. */
export const SILENCE_MS = { exclusive: 3_600_000, shared: 6 * 3_600_000 }
/** The ages are saved this often while they matter, for a node that never runs for long. */
export const SAVE_INTERVAL_MS = 15 * 60_000
/** The lock that was seen least recently is forgotten first, and so is the oldest name. */
const LOCKS_MAX = 256
const NAMES_MAX = 16

const fileSchema = z
  .object({
    nodeId: z.string(),
    names: z.array(z.string()),
    agesMs: z.array(z.tuple([z.string(), z.number()])),
  })
  .catch({ nodeId: '', names: [], agesMs: [] })

interface Components {
  readonly clock: Clock
  readonly random: Random
  readonly nodeId: string
}

export class LockRecords {
  /** The host name in this daemon's locks. It is random, so even a clone has another. */
  readonly name: string
  readonly #clock: Clock
  readonly #path: string
  readonly #nodeId: string
  readonly #names: readonly string[]
  /** Lock ID → the monotonic time at which it was first seen. */
  readonly #seenMs = new BoundedMap<string, number>(LOCKS_MAX)
  #savedMs = -Infinity

  private constructor(
    { clock, random, nodeId }: Components,
    path: string,
    saved: z.infer<typeof fileSchema>,
  ) {
    this.name = `skein-${Buffer.from(random.bytes(8)).toString('hex')}`
    this.#nodeId = nodeId
    this.#clock = clock
    this.#path = path
    // A clone of a running machine has the file of a node that still uses the last of these names.
    this.#names = [...(saved.nodeId === nodeId ? saved.names : []), this.name].slice(-NAMES_MAX)
    for (const [id, ageMs] of saved.agesMs) this.#seenMs.set(id, clock.monotonicMs() - ageMs)
  }

  static async open(components: Components, path: string): Promise<LockRecords> {
    const records = new LockRecords(components, path, fileSchema.parse(await readJsonFile(path)))
    await records.#save()
    return records
  }

  isOwn(hostname: string): boolean {
    return this.#names.includes(hostname)
  }

  /** Records that the lock exists. */
  see(id: string): void {
    this.#seenMs.set(id, this.#seenMs.get(id) ?? this.#clock.monotonicMs())
  }

  ageMs(id: string): number {
    const nowMs = this.#clock.monotonicMs()
    return nowMs - (this.#seenMs.get(id) ?? nowMs)
  }

  /** Writes nothing once the file shows that every lock is old enough. Calls must not overlap. */
  async saveAges(): Promise<void> {
    if (this.#clock.monotonicMs() - this.#savedMs < SAVE_INTERVAL_MS) return
    if (this.#seenMs.values().some((seenMs) => this.#savedMs - seenMs < SILENCE_MS.shared))
      await this.#save()
  }

  async #save(): Promise<void> {
    this.#savedMs = this.#clock.monotonicMs()
    const agesMs = [...this.#seenMs].map(([id, seenMs]) => [id, this.#savedMs - seenMs])
    await mkdir(dirname(this.#path), { recursive: true, mode: 0o700 })
    await writeJsonFile(this.#path, { nodeId: this.#nodeId, names: this.#names, agesMs })
  }
}
