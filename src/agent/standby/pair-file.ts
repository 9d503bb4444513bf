/**
 * Stores this node's pairs, their turns and the use of their branches. It holds the pairs
 * themselves because the replica may be behind after a power cut. If the file is lost, the partner
 * or the leader supplies the turn.
 */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { writeFileDurably } from '../../base/durable-file.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Logger } from '../../base/log.ts'
import { removeDurably } from '../../host/files/durable-directory.ts'
import type { Pair } from '../../store/specs/standby.ts'
import type { RuleMemory } from '../../store/takeover-rule.ts'
import { branchUse } from './heartbeat-method.ts'
import type { Rollback } from './interfaces.ts'

export interface SavedSide extends RuleMemory {
  readonly pair: Pair
  readonly rollback?: Rollback | undefined
}

export interface SavedPairs {
  /** The store's index when the file was written. An older replica says nothing about the pairs. */
  readonly seenIndex: number
  readonly sides: readonly SavedSide[]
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
const rollback = z.object({
  fromMs: z.number().optional(),
  untilMs: z.number(),
  isCopyOld: z.boolean().optional(),
  isUnused: z.boolean().optional(),
  keptAs: z.array(z.string()).optional(),
})
const side = z.object({
  pair,
  turn: z.int(),
  hasOldPartner: z.boolean().optional(),
  use: branchUse().optional(),
  displaced: branchUse().optional(),
  copyId: z.string().optional(),
  rollback: rollback.optional(),
})
const content = z.object({ seenIndex: z.int(), sides: z.array(side) })

export class PairFile {
  readonly #path: string
  readonly #writer: LatestTask<SavedPairs>
  /** The sides that are on disk or being written, as they would be read. */
  #requested: unknown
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
    this.#requested = data?.sides
    return data ?? { seenIndex: 0, sides: [] }
  }

  /** Writes in the background, if the sides have changed or the last write has failed. */
  save(saved: SavedPairs): void {
    const sides: unknown = JSON.parse(JSON.stringify(saved.sides))
    if (isDeepStrictEqual(sides, this.#requested)) return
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
