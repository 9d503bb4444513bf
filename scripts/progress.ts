/** Step-by-step output for scripts: colour and timing on a terminal, plain lines elsewhere. */
import type { WriteStream } from 'node:tty'
import { errorText } from '../src/base/errors.ts'

/** Prints steps, their commands and the commands' output. */
export class Progress {
  readonly #out: NodeJS.WritableStream & { readonly isTTY?: boolean }
  readonly #colour: boolean
  readonly #started = performance.now()

  constructor(out: WriteStream | NodeJS.WritableStream) {
    this.#out = out
    this.#colour = 'isTTY' in out && out.isTTY && process.env['NO_COLOR'] === undefined
  }

  /** Runs a step under a heading and prints how long it took. */
  async step<T>(title: string, work: () => Promise<T>): Promise<T> {
    const seconds = this.#secondsSince(this.#started)
    this.#line(this.#paint('1;36', `\n== ${title}`) + this.#paint('2', `   (at ${seconds} s)`))
    const started = performance.now()
    const value = await work()
    this.#line(this.#paint('32', `ok, ${this.#secondsSince(started)} s`))
    return value
  }

  /** Prints a command as the user would type it. */
  command(text: string): void {
    this.#line(`${this.#paint('2', '$')} ${this.#paint('1', text)}`)
  }

  /** Prints a command's output, indented. */
  output(text: string): void {
    for (const line of text.split('\n')) this.#line(`  ${line}`)
  }

  /** Prints an explanatory note. */
  note(text: string): void {
    this.#line(this.#paint('2', `  (${text})`))
  }

  /** Prints the error that ended the script. */
  failed(error: unknown): void {
    this.#line(this.#paint('1;31', `failed: ${errorText(error)}`))
  }

  #line(text: string): void {
    this.#out.write(`${text}\n`)
  }

  #paint(code: string, text: string): string {
    return this.#colour ? `\u001B[${code}m${text}\u001B[0m` : text
  }

  #secondsSince(since: number): string {
    return ((performance.now() - since) / 1000).toFixed(1)
  }
}
