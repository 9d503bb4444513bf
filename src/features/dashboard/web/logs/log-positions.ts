/**
 * Resumes logs after a reconnect. The new response starts with the most recent lines of each task
 * again, and those that were already received are skipped. Only times from the same task are
 * compared, so the nodes' clocks need not agree.
 */
import { BoundedMap } from '../../../../base/bounded-map.ts'
import type { LogRecord } from './log-decoder.ts'

/** Far more than the daemon follows concurrently. The oldest task is forgotten first. */
const TASKS_MAX = 2_000

interface Position {
  /** The last line that was received. All lines of one write have the same time. */
  last: LogRecord
  /** The number of copies of each line with that time. */
  counts: Map<string, number>
  /** After a reconnect: whether a known line has been seen, and how many copies of `last`. */
  replay?: { hasOverlap: boolean; copies: number } | undefined
}

/** Limits `counts`, because a log with coarse timestamps can have any number of lines per time. */
const COUNTED_LINES_MAX = 1_000

export class LogPositions {
  readonly #positions = new BoundedMap<string, Position>(TASKS_MAX)

  /** Announces that a new response begins, for one task or for all of them. */
  rewind(taskId?: string): void {
    for (const [id, position] of this.#positions) {
      if (id !== (taskId ?? id)) continue
      position.replay = { hasOverlap: false, copies: 0 }
    }
  }

  /** `after-gap` is a new line that could not be connected to the lines before it. */
  advance(record: LogRecord): 'new' | 'repeated' | 'after-gap' {
    const position: Position = this.#positions.get(record.taskId) ?? {
      last: record,
      counts: new Map(),
    }
    const { last, counts, replay } = position
    if (replay !== undefined && record.time <= last.time) {
      replay.hasOverlap = true
      if (record.time === last.time && record.text === last.text) replay.copies += 1
      if (replay.copies === counts.get(last.text)) position.replay = undefined
      return 'repeated'
    }
    if (record.time !== last.time || counts.size >= COUNTED_LINES_MAX) counts.clear()
    counts.set(record.text, (counts.get(record.text) ?? 0) + 1)
    this.#positions.set(record.taskId, { last: record, counts })
    return replay?.hasOverlap === false ? 'after-gap' : 'new'
  }
}
