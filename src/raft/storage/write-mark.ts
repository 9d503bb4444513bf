/**
 * A small file next to the log that records the sequence number of the newest acknowledged write,
 * so that the loss of an acknowledged tail can be detected. LevelDB silently truncates a damaged
 * tail of its own log. That is harmless if the tail was a torn write that never completed. If the
 * tail had been acknowledged, the node has forgotten a vote or a committed entry and must no longer
 * take part in the group.
 *
 * The mark is written after the log write is durable, and is not synced. It may lag behind the log,
 * in which case the loss of the latest writes goes undetected, but it never runs ahead, so it
 * raises no false alarms. It is written `DELAY_MS` after the log write, so that it neither delays
 * the responses waiting for that write nor doubles the cost of many small writes. Writes alternate
 * between two slots, so the previous mark survives a torn write.
 */
import { constants, write } from 'node:fs'
import { open, type FileHandle } from 'node:fs/promises'
import { crc32 } from 'node:zlib'

/** Size of a slot: sequence number (8), its CRC-32 (4) and padding. */
const SLOT_BYTES = 16
const SLOTS = 2
const SEQUENCE_BYTES = 8
/** How long the mark may lag behind the log. */
const DELAY_MS = 10

/**
 * Records the newest acknowledged write. At most one file write is in flight at a time, and only
 * the latest pending value is written.
 */
export class WriteMark {
  readonly #path: string
  #file: FileHandle | undefined
  #slot = 0
  #writing: Promise<void> | undefined
  #timer: NodeJS.Timeout | undefined
  #pending: number | undefined
  /** Set once the mark can no longer be written. The log must not continue without it. */
  failure: Error | undefined

  constructor(path: string) {
    this.#path = path
  }

  /** Opens the file and returns the highest sequence number in it, or 0 if there is none. */
  async open(): Promise<number> {
    const file = await open(this.#path, constants.O_RDWR | constants.O_CREAT)
    this.#file = file
    const bytes = new Uint8Array(SLOT_BYTES * SLOTS)
    const { bytesRead } = await file.read(bytes, 0, bytes.length, 0)
    const first = readSlot(bytes.subarray(0, bytesRead), 0)
    const second = readSlot(bytes.subarray(0, bytesRead), 1)
    this.#slot = first >= second ? 1 : 0
    return Math.max(first, second)
  }

  /** Records that write `sequence` is durable. Returns immediately. */
  record(sequence: number): void {
    this.#pending = sequence
    if (this.#timer === undefined && this.#writing === undefined) this.#scheduleWrite()
  }

  /** Flushes the last mark and closes the file. */
  async close(): Promise<void> {
    clearTimeout(this.#timer)
    await this.#writing
    clearTimeout(this.#timer)
    this.#timer = undefined
    await this.#writePending()
    await this.#file?.close()
    this.#file = undefined
  }

  #scheduleWrite(): void {
    this.#timer = setTimeout(() => {
      this.#timer = undefined
      this.#writing = this.#writePending().finally(() => {
        this.#writing = undefined
        if (this.#pending !== undefined && this.failure === undefined) this.#scheduleWrite()
      })
    }, DELAY_MS)
  }

  async #writePending(): Promise<void> {
    if (this.#pending === undefined || this.failure !== undefined) return
    const bytes = encodeSlot(this.#pending)
    this.#pending = undefined
    try {
      if (this.#file !== undefined) await writeAt(this.#file, bytes, this.#slot * SLOT_BYTES)
      this.#slot = (this.#slot + 1) % SLOTS
    } catch (error) {
      this.failure = new Error('cannot update the write mark', { cause: error })
    }
  }
}

/**
 * Writes with the callback API, which is cheaper than `FileHandle.write`. The cost matters because
 * this runs up to 100 times a second.
 */
function writeAt(file: FileHandle, bytes: Uint8Array, position: number): Promise<void> {
  return new Promise((resolve, reject) => {
    write(file.fd, bytes, 0, bytes.length, position, (error) => {
      if (error === null) resolve()
      else reject(error)
    })
  })
}

function encodeSlot(sequence: number): Uint8Array {
  const bytes = new Uint8Array(SLOT_BYTES)
  const view = new DataView(bytes.buffer)
  view.setBigUint64(0, BigInt(sequence))
  view.setUint32(SEQUENCE_BYTES, crc32(bytes.subarray(0, SEQUENCE_BYTES)))
  return bytes
}

/** Returns the sequence number in `slot`, or 0 if the slot is unwritten or torn. */
function readSlot(bytes: Uint8Array, slot: number): number {
  const part = bytes.subarray(slot * SLOT_BYTES, (slot + 1) * SLOT_BYTES)
  if (part.length < SLOT_BYTES) return 0
  const view = new DataView(part.buffer, part.byteOffset, SLOT_BYTES)
  if (view.getUint32(SEQUENCE_BYTES) !== crc32(part.subarray(0, SEQUENCE_BYTES))) return 0
  return Number(view.getBigUint64(0))
}
