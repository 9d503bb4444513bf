/**
 * Stores this node's pairs and their turns. It holds the pairs themselves because the replica may
 * be behind after a power cut. If the file is lost, the partner or the leader supplies the turn.
 */
import * as z from 'zod'
import { writeFileDurably } from '../../base/durable-file.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Logger } from '../../base/log.ts'
import { removeDurably } from '../../host/files/durable-directory.ts'
import type { Pair } from '../../store/specs/standby.ts'

export interface SavedPairs {
  /** The store's index when the file was written. An older replica says nothing about the pairs. */
  readonly seenIndex: number
  readonly sides: readonly { readonly pair: Pair; readonly turn: number }[]
}

const pair = z.object({
  id: z.string(),
  serviceId: z.string(),
  slot: z.int(),
  turn: z.int(),
  primaryNodeId: z.string(),
  standbyNodeId: z.string(),
  delayMs: z.int(),
})
const content = z.object({ seenIndex: z.int(), sides: z.array(z.object({ pair, turn: z.int() })) })

export class PairFile {
  readonly #path: string
  readonly #writer: LatestTask<SavedPairs>
  /** The sides that are on disk or being written, as JSON. */
  #requested: string | undefined
  #isFailing = false

  constructor(path: string, log: Logger) {
    this.#path = path
    this.#writer = new LatestTask(
      (saved) => this.#write(saved),
      (error) => {
        if (!this.#isFailing) log.error({ err: error }, 'cannot save the standbys; retrying')
        this.#isFailing = true
        this.#requested = undefined
      },
    )
  }

  async read(): Promise<SavedPairs> {
    const { data } = content.safeParse(await readJsonFile(this.#path))
    this.#requested = data && JSON.stringify(data.sides)
    return data ?? { seenIndex: 0, sides: [] }
  }

  /** Writes in the background, if the sides have changed or the last write has failed. */
  save(saved: SavedPairs): void {
    const sides = JSON.stringify(saved.sides)
    if (sides === this.#requested) return
    this.#requested = sides
    this.#writer.request(saved)
  }

  settled(): Promise<void> {
    return this.#writer.settled()
  }

  async #write(saved: SavedPairs): Promise<void> {
    if (saved.sides.length === 0) await removeDurably(this.#path)
    else await writeFileDurably(this.#path, Buffer.from(JSON.stringify(saved)))
    this.#isFailing = false
  }
}
