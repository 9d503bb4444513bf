/**
 * Turns the bytes of a log into lines. conmon writes `<RFC 3339 with nanoseconds> <stream> <F|P>
 * <text>`, where P marks a part of a longer line. Raw logs have no timestamps: their lines get the
 * time at which the file was last written, which is accurate only for the newest line.
 */
import { StringDecoder } from 'node:string_decoder'
import { NEWLINE, type LogChunk } from './log-file.ts'

/** A line is returned in pieces once it has this many characters. */
const LINE_LENGTH_MAX = 64 * 1024

/**
 * conmon's records are at most 8 KiB. A far longer one is corrupt, for example after a power cut.
 */
const RECORD_BYTES_MAX = 64 * 1024

const HEADER = /(\d{4}-[\dT:.+Z-]+) (stdout|stderr) ([FP]) $/
const HEADER_BYTES_AFTER_TIME = ' stdout F '.length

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

/** Decodes one log. */
export class LineDecoder {
  /** The stream of a raw log, or undefined if the log is in conmon's format. */
  readonly #rawStream: Stream | undefined
  /** The start of one of conmon's records whose end has not been read yet. */
  #partialRecord: Buffer = Buffer.alloc(0)
  /** Lines that are not terminated yet, oldest first. */
  readonly #unfinished = new Map<Stream, string>()
  readonly #decoders = { stdout: new StringDecoder(), stderr: new StringDecoder() }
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
      const { lines, rest } = splitLines(chunk.bytes)
      for (const line of lines) this.#append(this.#rawStream, line, true)
      if (rest.length > 0) this.#append(this.#rawStream, rest, false)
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

  #pushRecords(bytes: Buffer): void {
    const { lines: records, rest } = splitLines(Buffer.concat([this.#partialRecord, bytes]))
    this.#partialRecord = rest.subarray(-RECORD_BYTES_MAX)
    for (const record of records) {
      const textStart = record.indexOf(' ') + HEADER_BYTES_AFTER_TIME
      const [, time, stream, kind] = HEADER.exec(record.toString('latin1', 0, textStart)) ?? []
      // A record that was torn by a truncation has no header.
      if (time === undefined) continue
      this.#time = time
      this.#append(
        stream === 'stderr' ? stream : 'stdout',
        record.subarray(textStart),
        kind === 'F',
      )
    }
  }

  #append(stream: Stream, bytes: Buffer, endsLine: boolean): void {
    this.#reportGap()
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

function splitLines(bytes: Buffer): { readonly lines: Buffer[]; readonly rest: Buffer } {
  const lines = []
  let start = 0
  for (let end = bytes.indexOf(NEWLINE); end >= 0; end = bytes.indexOf(NEWLINE, start)) {
    lines.push(bytes.subarray(start, end))
    start = end + 1
  }
  return { lines, rest: bytes.subarray(start) }
}
