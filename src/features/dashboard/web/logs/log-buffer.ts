/** The most recent lines of one or more logs, ready to be shown. */
import { printableText } from '../../../../base/printable.ts'
import type { LogRecord } from './log-decoder.ts'

/** Older lines are dropped. */
export const LINES_MAX = 2_000
/** Limits the text that the browser has to lay out if the lines are long. */
export const CHARACTERS_MAX = 500_000

export interface LogLine extends Pick<LogRecord, 'time' | 'text' | 'isTruncated'> {
  /** Increases in order of arrival. */
  readonly id: number
  /** A notice comes from Skein and not from the task. */
  readonly stream: 'stdout' | 'stderr' | 'notice'
  /** The names of the task and its node. */
  readonly origin: string
}

export class LogBuffer {
  #lines: LogLine[] = []
  #received = 0

  /** The number of lines that were ever added. */
  get received(): number {
    return this.#received
  }

  add(line: Omit<LogLine, 'id'>): void {
    this.#lines.push({ ...line, id: this.#received++ })
    if (this.#lines.length >= 2 * LINES_MAX) this.#trim()
  }

  /**
   * Sorts the lines from `firstId` on by time. A backlog needs this, because it arrives one task
   * after the other. Live lines are not sorted, since a wrong clock would move them out of view.
   */
  sortFrom(firstId: number): void {
    const backlog = this.#lines.filter(({ id }) => id >= firstId)
    backlog.sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time))
    this.#lines = [...this.#lines.filter(({ id }) => id < firstId), ...backlog]
  }

  snapshot(): readonly LogLine[] {
    this.#trim()
    return [...this.#lines]
  }

  #trim(): void {
    const recent = this.#lines.slice(-LINES_MAX)
    let characters = 0
    const lastDropped = recent.findLastIndex(({ text }) => {
      characters += text.length
      return characters > CHARACTERS_MAX
    })
    this.#lines = recent.slice(lastDropped + 1)
  }
}

// oxlint-disable-next-line no-control-regex -- Colour codes start with the escape character.
const COLOUR_CODES = /\u001B\[[\d;:]*[mK]/g

/** Drops ANSI colours, and escapes all other control characters except tabs. */
export function visibleText(text: string): string {
  return printableText(text.replaceAll(COLOUR_CODES, ''))
}
