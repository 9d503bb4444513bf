/** Prints the progress of a build. */
import { stripVTControlCharacters } from 'node:util'
import type { BuildMessage } from './build-api.ts'
import { TransferScreen } from '../../../cli/commands/image/image-transfer.ts'
import { printableData } from '../../../base/printable.ts'
import { Canvas } from '../../../cli/output/canvas.ts'
import { sizeText } from '../../../cli/output/human.ts'
import type { Console } from '../../../cli/parser/command.ts'

/** How much of a quiet build's output is kept, in characters. Older output is dropped. */
const WITHHELD_LENGTH_MAX = 64 * 1024
/** Marks the daemon's warnings, which a quiet build prints too. */
const WARNING_PREFIX = '[Warning] '
/** The amount of data that is sent between two updates of the progress line. */
const REDRAW_BYTES = 500_000

/** Shows the upload and the builder's messages. A quiet build shows them only if it fails. */
export class BuildOutput {
  readonly #device: Console
  readonly #console: Console
  /** Redraws the upload's progress on a terminal, until the next message. */
  #upload: Canvas | undefined
  /** The pull of a base image that is in progress. */
  #transfer: TransferScreen | undefined
  #uploadSubject = ''
  #drawnBytes = 0
  #withheld = ''
  #isMidLine = false

  constructor(console: Console, options: { readonly quiet: boolean }) {
    const withhold = (text: string): void => {
      if (text.startsWith(WARNING_PREFIX)) console.writeError(text)
      else this.#withheld = (this.#withheld + text).slice(-WITHHELD_LENGTH_MAX)
    }
    this.#device = console
    this.#console = options.quiet ? { ...console, isTerminal: false, write: withhold } : console
  }

  print(line: string): void {
    this.#endLine()
    this.onMessage({ stream: `${line}\n` })
  }

  warn(text: string): void {
    this.print(WARNING_PREFIX + text)
  }

  /** `subject` completes "Sending …". */
  beginUpload(subject: string): void {
    this.#endLine()
    this.#uploadSubject = subject
    this.#upload = this.#console.isTerminal ? new Canvas(this.#device) : undefined
  }

  onSent(totalBytes: number, options: { readonly isComplete: boolean }): void {
    if (!options.isComplete && totalBytes < this.#drawnBytes + REDRAW_BYTES) return
    this.#drawnBytes = totalBytes
    const line = `Sending ${this.#uploadSubject}: ${sizeText(totalBytes)}`
    if (this.#upload !== undefined) this.#upload.draw([line])
    else if (options.isComplete) this.#console.write(`${line}\n`)
  }

  onMessage(message: BuildMessage): void {
    this.#upload = undefined
    if (message.status !== undefined) {
      this.#endLine()
      this.#transfer ??= new TransferScreen(this.#console)
      this.#transfer.show(printableData(message))
    } else if (message.stream !== undefined) {
      this.#transfer = undefined
      // Compilers and package managers print colours and redraw lines. The console would show
      // those sequences as escapes, so they are removed.
      const text = stripVTControlCharacters(message.stream).replaceAll(/\r+\n?/g, '\n')
      if (text !== '') this.#isMidLine = !text.endsWith('\n')
      this.#console.write(text)
    }
  }

  /** Prepares for an error message, and prints the output that led to it if it was withheld. */
  onFailure(): void {
    this.#endLine()
    if (this.#withheld !== '') this.#device.writeError(this.#withheld)
  }

  #endLine(): void {
    if (this.#isMidLine) this.#console.write('\n')
    this.#isMidLine = false
  }
}
