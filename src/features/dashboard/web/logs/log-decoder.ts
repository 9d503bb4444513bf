/**
 * Splits the body of a log response into records. It must have been requested with `timestamps`.
 * The body consists of frames, or of plain lines if the container has a terminal. The first byte
 * distinguishes them, because a line starts with a printable character.
 * Source: Docker Engine API, "Stream format".
 */

export interface LogRecord {
  /** `error` is the daemon's report of why the log is incomplete. */
  readonly stream: 'stdout' | 'stderr' | 'error'
  /** RFC 3339 in UTC with nine decimals, so that times compare as strings. Empty for an error. */
  readonly time: string
  /** Empty unless the log was requested with `details`. */
  readonly taskId: string
  readonly nodeId: string
  readonly text: string
  /** Whether the end of a very long line was dropped. */
  readonly isTruncated: boolean
}

/** The rest of a longer record is dropped as it arrives. */
export const RECORD_BYTES_MAX = 8 * 1024

const HEADER_BYTES = 8
const NEWLINE = 0x0a
const STREAMS = [undefined, 'stdout', 'stderr', 'error'] as const
const TIME = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?Z /
const ORIGIN = /^com\.docker\.swarm\.node\.id=(\w*),\S*,com\.docker\.swarm\.task\.id=(\w*) /

export class LogDecoder {
  readonly #hasDetails: boolean
  readonly #header = new Uint8Array(HEADER_BYTES)
  readonly #record = new Uint8Array(RECORD_BYTES_MAX)
  readonly #utf8 = new TextDecoder()
  #isFramed: boolean | undefined
  #headerBytes = 0
  /** The bytes of the current record so far, including those that were dropped. */
  #recordBytes = 0

  constructor({ hasDetails }: { readonly hasDetails: boolean }) {
    this.#hasDetails = hasDetails
  }

  /** Returns the records that `chunk` completes. */
  push(chunk: Uint8Array): LogRecord[] {
    const [first] = chunk
    if (first === undefined) return []
    this.#isFramed ??= first < STREAMS.length
    return this.#isFramed ? this.#pushFrames(chunk) : this.#pushLines(chunk)
  }

  /** Returns a terminal's last line if it has no line end. Call it only if the log is complete. */
  end(): LogRecord[] {
    return this.#isFramed === false && this.#recordBytes > 0 ? [this.#finish('stdout')] : []
  }

  #pushFrames(chunk: Uint8Array): LogRecord[] {
    const records: LogRecord[] = []
    const header = new DataView(this.#header.buffer)
    for (let rest = chunk; rest.length > 0;) {
      const start = rest.subarray(0, HEADER_BYTES - this.#headerBytes)
      this.#header.set(start, this.#headerBytes)
      this.#headerBytes += start.length
      if (this.#headerBytes < HEADER_BYTES) break
      const length = header.getUint32(4)
      const payload = rest.subarray(start.length, start.length + length - this.#recordBytes)
      this.#append(payload)
      rest = rest.subarray(start.length + payload.length)
      if (this.#recordBytes < length) break
      this.#headerBytes = 0
      records.push(this.#finish(STREAMS[header.getUint8(0)] ?? 'stdout'))
    }
    return records
  }

  #pushLines(chunk: Uint8Array): LogRecord[] {
    const records: LogRecord[] = []
    let start = 0
    for (let end = chunk.indexOf(NEWLINE); end !== -1; end = chunk.indexOf(NEWLINE, start)) {
      this.#append(chunk.subarray(start, end))
      records.push(this.#finish('stdout'))
      start = end + 1
    }
    this.#append(chunk.subarray(start))
    return records
  }

  #append(bytes: Uint8Array): void {
    const room = RECORD_BYTES_MAX - this.#recordBytes
    if (room > 0) this.#record.set(bytes.subarray(0, room), this.#recordBytes)
    this.#recordBytes += bytes.length
  }

  #finish(stream: LogRecord['stream']): LogRecord {
    const isTruncated = this.#recordBytes > RECORD_BYTES_MAX
    const bytes = this.#record.subarray(0, this.#recordBytes)
    this.#recordBytes = 0
    // Streaming holds back a character that the truncation has split, and the reset drops it.
    const line = this.#utf8.decode(bytes, { stream: isTruncated }).replace(/\r?\n?$/, '')
    if (isTruncated) this.#utf8.decode()
    const [stamp, seconds, decimals = ''] = TIME.exec(line) ?? []
    if (stamp === undefined) {
      return { stream: 'error', time: '', taskId: '', nodeId: '', text: line, isTruncated }
    }
    const rest = line.slice(stamp.length)
    const [origin = '', nodeId = '', taskId = ''] = (this.#hasDetails && ORIGIN.exec(rest)) || []
    const time = `${seconds}.${decimals.padEnd(9, '0')}Z`
    return { stream, time, taskId, nodeId, text: rest.slice(origin.length), isTruncated }
  }
}
