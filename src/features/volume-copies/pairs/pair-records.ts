/** Stores which turn this node's volumes are from, in one file per pair. */
import { join } from 'node:path'
import * as z from 'zod'
import { listDirectory, readJsonFile } from '../../../base/json-file.ts'
import { SerialQueues } from '../../../base/serial-queue.ts'
import { removeDurably } from '../../../host/files/durable-directory.ts'
import { saveJsonDurably } from '../../../host/files/durable-json.ts'
import { count, pairVolumes, type PairVolume } from '../methods.ts'

export interface PairRecord {
  /** The last turn in which this node ran the task on the volumes, or received all of them. */
  readonly turn: number
  readonly volumes: readonly PairVolume[]
  /** A wall-clock time at which both nodes had the same data. Set by the turn's first copy. */
  readonly takenMs?: number | undefined
  /** The time from that copy to the next one, if it is longer than the service's interval. */
  readonly stretchedMs?: number | undefined
  /** Describes the last removal of kept volumes, while it is being reported. */
  readonly removal?: string | undefined
}

const schema = z.object({
  turn: count(),
  volumes: pairVolumes(),
  takenMs: z.number().optional(),
  stretchedMs: count().optional(),
  removal: z.string().optional(),
})

export class PairRecords {
  readonly #directory: string
  readonly #records = new Map<string, PairRecord>()
  readonly #queues = new SerialQueues()

  private constructor(directory: string) {
    this.#directory = directory
  }

  /** A damaged record counts as missing, so the standby waits for the next copy. */
  static async open(directory: string): Promise<PairRecords> {
    const records = new PairRecords(directory)
    for (const pairId of await listDirectory(directory)) {
      const { data } = schema.safeParse(await readJsonFile(join(directory, pairId)))
      if (data !== undefined) records.#records.set(pairId, data)
    }
    return records
  }

  get(pairId: string): PairRecord | undefined {
    return this.#records.get(pairId)
  }

  /** The record applies immediately, even if it cannot be stored. @throws STORAGE_FULL */
  save(pairId: string, record: PairRecord): Promise<void> {
    this.#records.set(pairId, record)
    return this.#queues.run(pairId, () => saveJsonDurably(join(this.#directory, pairId), record))
  }

  async remove(pairId: string): Promise<void> {
    if (!this.#records.delete(pairId)) return
    await this.#queues.run(pairId, () => removeDurably(join(this.#directory, pairId)))
  }
}
