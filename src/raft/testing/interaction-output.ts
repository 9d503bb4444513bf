/** The output of an interaction script: text and log lines, indented and filtered by level. */
import { LEVELS, type Level, type LogLine } from './interaction-log.ts'

/** Collects the output of one command. */
export class Output {
  #text = ''
  level: Level = 'debug'

  /** Whether output is suppressed, apart from errors of the commands themselves. */
  get isSilent(): boolean {
    return this.level === 'none'
  }

  write(text: string): void {
    if (!this.isSilent) this.#text += text
  }

  /** Writes `text` with a newline. */
  line(text: string): void {
    this.write(`${text}\n`)
  }

  log([level, text]: LogLine): void {
    if (LEVELS.indexOf(level) >= LEVELS.indexOf(this.level))
      this.line(`${level.toUpperCase()} ${text}`)
  }

  /** Runs `work`, indents its output by two spaces and ends every line with a newline. */
  indented(work: () => void): void {
    const before = this.#text
    this.#text = ''
    work()
    const lines = this.#text.split('\n')
    if (lines.at(-1) === '') lines.pop()
    this.#text = before + lines.map((text) => `  ${text}\n`).join('')
  }

  /** Returns and clears the output so far. */
  take(): string {
    const text = this.#text
    this.#text = ''
    return text
  }
}
