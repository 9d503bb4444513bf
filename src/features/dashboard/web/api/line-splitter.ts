/** Splits UTF-8 chunks into lines. A chunk may end inside a line or a character. */
export class LineSplitter {
  readonly #decoder = new TextDecoder()
  #partial = ''

  /** Returns the non-empty lines that `chunk` completes. */
  push(chunk: Uint8Array): string[] {
    const lines = this.#decoder.decode(chunk, { stream: true }).split('\n')
    lines[0] = this.#partial + lines[0]
    this.#partial = lines.pop() ?? ''
    return lines.filter((line) => line !== '')
  }
}
