/**
 * Turns the bytes of a log into lines. conmon writes `<RFC 3339 with nanoseconds> <stream> <F|P>
 * <text>`, where P marks a part of a longer line. Raw logs have no timestamps: their lines get the
 * time at which the file was last written, which is accurate only for the newest line.
 */
import { isAscii } from 'node:buffer'
import { StringDecoder } from 'node:string_decoder'
import type { LogChunk } from './log-file.ts'

/** @limit logs Line in a service's logs. A longer one is split. */
const LINE_LENGTH_MAX = 64 * 1024

/**
 * conmon's records are at most 8 KiB. A far longer one is corrupt, for example after a power cut.
 */
const RECORD_BYTES_MAX = 64 * 1024

/** A truncation can leave other bytes, such as zeros, before the time. */
const HEADER = /[^ \n]*?(\d{4}-[\dT:.+Z-]+) (stdout|stderr) ([FP]) /y

const GAP_TEXT = 'skein: lines may be missing here: the log was rotated before they were read'

type Stream = 'stdout' | 'stderr'

/** One line of a task's output. */
export interface LogLine {
  readonly stream: Stream
  /** An RFC 3339 timestamp with up to nine fractional digits. */
  readonly time: string
  readonly line: string
  /** No newline follows, because this is a piece of a long line or an unterminated last line. */
  readonly isPartial?: true
  /** Marks a notice that lines may be missing, as opposed to output of the task. */
  readonly isGap?: true
}

/** The header of one of conmon's records. */
interface Header {
  readonly time: string
  readonly stream: Stream
  readonly endsLine: boolean
  /** The offset of the record's text. */
  readonly textStart: number
}

/** Parses the header at `start`. A record that was torn by a truncation has none. */
export function matchHeader(text: string, start: number): Header | undefined {
  HEADER.lastIndex = start
  const match = HEADER.exec(text)
  if (match === null) return undefined
  const stream = match[2] === 'stderr' ? 'stderr' : 'stdout'
  return { time: match[1] ?? '', stream, endsLine: match[3] === 'F', textStart: HEADER.lastIndex }
}

/** Bytes together with their Latin-1 text, which has the same offsets and is faster to search. */
class Block {
  readonly bytes: Buffer
  readonly text: string
  readonly #isAscii: boolean

  constructor(bytes: Buffer) {
    this.bytes = bytes
    this.text = bytes.toString('latin1')
    this.#isAscii = isAscii(bytes)
  }

  utf8(start: number, end: number): string {
    return this.#isAscii ? this.text.slice(start, end) : this.bytes.toString('utf8', start, end)
  }
}

/** Decodes one log. */
export class LineDecoder {
  /** The stream of a raw log, or undefined if the log is in conmon's format. */
  readonly #rawStream: Stream | undefined
  /** The start of one of conmon's records whose end has not been read yet. */
  #partialRecord: Buffer = Buffer.alloc(0)
  /** Lines that are not terminated yet, oldest first. */
  readonly #unfinished = new Map<Stream, string>()
  readonly #decoders = { stdout: new StringDecoder(), stderr: new StringDecoder() }
  /** Whether a stream's last record left its line, and possibly a character, incomplete. */
  readonly #isInLine = { stdout: false, stderr: false }
  #time = new Date(0).toISOString()
  /** A gap notice is held until the next line arrives, and uses that line's timestamp. */
  #hasGap = false
  #lines: LogLine[] = []

  constructor(rawStream?: Stream) {
    this.#rawStream = rawStream
  }

  /** Returns the lines that `chunk` completes. */
  push(chunk: LogChunk): LogLine[] {
    if (chunk.type === 'gap') {
      this.#flush()
      this.#hasGap = true
    } else if (this.#rawStream === undefined) this.#pushRecords(chunk.bytes)
    else {
      this.#time = new Date(chunk.modifiedMs).toISOString()
      this.#pushRaw(this.#rawStream, new Block(chunk.bytes))
    }
    return this.#takeLines()
  }

  /**
   * Returns the remaining lines. An unterminated line is included only if the task has finished.
   */
  end({ isFinished }: { readonly isFinished: boolean }): LogLine[] {
    if (isFinished) this.#flush()
    this.#reportGap()
    return this.#takeLines()
  }

  #pushRaw(stream: Stream, block: Block): void {
    const { bytes, text } = block
    let start = 0
    for (let end; (end = text.indexOf('\n', start)) >= 0; start = end + 1) {
      this.#endLine(stream, block, start, end)
    }
    if (start < bytes.length) this.#append(stream, bytes.subarray(start), false)
  }

  #pushRecords(chunk: Buffer): void {
    const block = new Block(Buffer.concat([this.#partialRecord, chunk]))
    const { bytes, text } = block
    let start = 0
    for (let end; (end = text.indexOf('\n', start)) >= 0; start = end + 1) {
      const header = matchHeader(text, start)
      if (header === undefined) continue
      const { time, stream, endsLine, textStart } = header
      this.#time = time
      if (endsLine) this.#endLine(stream, block, textStart, end)
      else this.#append(stream, bytes.subarray(textStart, end), false)
    }
    this.#partialRecord = bytes.subarray(start).subarray(-RECORD_BYTES_MAX)
  }

  #endLine(stream: Stream, block: Block, start: number, end: number): void {
    this.#reportGap()
    if (this.#isInLine[stream]) this.#append(stream, block.bytes.subarray(start, end), true)
    else this.#lines.push({ stream, time: this.#time, line: block.utf8(start, end) })
  }

  #append(stream: Stream, bytes: Buffer, endsLine: boolean): void {
    this.#reportGap()
    this.#isInLine[stream] = !endsLine
    const decoder = this.#decoders[stream]
    const text = endsLine ? decoder.end(bytes) : decoder.write(bytes)
    const line = (this.#unfinished.get(stream) ?? '') + text
    this.#unfinished.delete(stream)
    if (endsLine) this.#lines.push({ stream, time: this.#time, line })
    else if (line.length < LINE_LENGTH_MAX) this.#unfinished.set(stream, line)
    else this.#lines.push({ stream, time: this.#time, line, isPartial: true })
  }

  #flush(): void {
    for (const [stream, start] of this.#unfinished) {
      const line = start + this.#decoders[stream].end()
      this.#lines.push({ stream, time: this.#time, line, isPartial: true })
    }
    this.#unfinished.clear()
    this.#partialRecord = Buffer.alloc(0)
  }

  #reportGap(): void {
    if (!this.#hasGap) return
    this.#hasGap = false
    this.#lines.push({ stream: 'stderr', time: this.#time, line: GAP_TEXT, isGap: true })
  }

  #takeLines(): LogLine[] {
    const lines = this.#lines
    this.#lines = []
    return lines
  }
}
