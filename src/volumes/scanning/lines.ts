/** Reads the lines of a manifest or a stored scan without holding all of its text. */

const NEWLINE = 0x0a

/** @yields the lines that each piece completes. An unterminated last line is left out. */
export async function* linesOf(
  pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
): AsyncGenerator<readonly string[], undefined> {
  let started: Uint8Array[] = []
  for await (const piece of pieces) {
    const end = piece.lastIndexOf(NEWLINE)
    if (end === -1) {
      started.push(piece)
      continue
    }
    const text = Buffer.concat([...started, piece.subarray(0, end)]).toString()
    started = [piece.subarray(end + 1)]
    yield text.split('\n')
  }
}
