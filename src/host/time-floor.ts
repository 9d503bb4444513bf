/**
 * A lower bound for the time, for machines that boot with an old date. It advances with monotonic
 * time, and jumps, in either direction, only to a synchronised clock. Any other clock cannot
 * move it, and it falls behind by the time for which the daemon does not run.
 *
 * The file has two records in separate blocks, which are overwritten in turn. That works on a
 * full disk, and a power cut can damage only one of them.
 */
import { constants, open, stat, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { EARLIEST_TIME_MS, type Timer } from '../base/clock.ts'
import type { ClockAndLog } from '../base/components.ts'
import { optionalAddon } from './addon.ts'

export const TIME_FLOOR_FILE = 'time-floor'
const BLOCK_BYTES = 4096

/** The interval doubles after a start, so that short boots count too. */
const SAVE_INTERVAL = { minMs: 60_000, maxMs: 600_000 }

/** Allows for a crystal that runs fast, so that the floor stays behind a battery-backed clock. */
const RATE = 0.9999

/** An unsynchronised clock that shows a later time does not start the floor. */
const LATEST_START_MS = Date.UTC(2036, 0)

interface Components extends ClockAndLog {
  /** Returns the time if the clock is synchronised. */
  readonly synchronisedMs: () => number | undefined
}

/** Asks the kernel, which a time daemon informs. Without the addon, the answer is always no. */
export function kernelSynchronisedMs(): number | undefined {
  return optionalAddon<{ synchronisedTimeMs(): number | undefined }>()?.synchronisedTimeMs()
}

export class TimeFloor implements AsyncDisposable {
  readonly #components: Components
  /** The floor at one monotonic time. */
  #anchor = { floorMs: -Infinity, monotonicMs: 0 }
  /** The number of the newest record. */
  #sequence = 0
  #path = ''
  /** It stays open, so that a file that an operator has deleted does not return at shutdown. */
  #file: FileHandle | undefined
  #timer: Timer | undefined
  #saving = Promise.resolve()
  #isFailing = false

  constructor(components: Components) {
    this.#components = components
  }

  floorMs(): number {
    const { clock, synchronisedMs } = this.#components
    const [timeMs = NaN, monotonicMs] = [synchronisedMs(), clock.monotonicMs()]
    // The two readings differ if the clock has been set between them.
    if (Math.abs(timeMs - clock.wallMs()) < 1_000) this.#anchor = { floorMs: timeMs, monotonicMs }
    return Math.floor(this.#anchor.floorMs + (monotonicMs - this.#anchor.monotonicMs) * RATE)
  }

  /** Reads the floor, or starts a new one if there is no valid record, and keeps saving it. */
  async start(dataDirectory: string): Promise<this> {
    const { clock, log } = this.#components
    this.#path = join(dataDirectory, TIME_FLOOR_FILE)
    const stored = await this.#read().catch((error: unknown) => {
      log.warn({ err: error }, 'cannot read the time floor; starting a new one')
    })
    const floorMs = stored?.floorMs ?? (await firstFloorMs(clock.wallMs(), dataDirectory))
    this.#anchor = { floorMs, monotonicMs: clock.monotonicMs() }
    this.#sequence = stored?.sequence ?? 0
    if (stored === undefined) await this.#save()
    this.#saveAfter(SAVE_INTERVAL.minMs)
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#timer?.cancel()
    await this.#saving
    await this.#save()
    await this.#file?.close()
  }

  #saveAfter(delayMs: number): void {
    this.#timer = this.#components.clock.after(delayMs, () => {
      this.#saving = this.#saving.then(() => this.#save())
      this.#saveAfter(Math.min(2 * delayMs, SAVE_INTERVAL.maxMs))
    })
  }

  async #open(): Promise<FileHandle> {
    return (this.#file ??= await open(this.#path, constants.O_RDWR | constants.O_CREAT, 0o600))
  }

  async #read(): Promise<FloorRecord | undefined> {
    const { buffer } = await (
      await this.#open()
    ).read(Buffer.alloc(2 * BLOCK_BYTES), { position: 0 })
    return [buffer.subarray(0, BLOCK_BYTES), buffer.subarray(BLOCK_BYTES)]
      .flatMap((block) => decode(block) ?? [])
      .toSorted((a, b) => b.sequence - a.sequence)[0]
  }

  /** After a failure, the floor continues in memory, and the next save tries the same block. */
  async #save(): Promise<void> {
    const sequence = this.#sequence + 1
    const block = encode({ sequence, floorMs: this.floorMs() })
    try {
      const file = await this.#open()
      // The first record fills both blocks, which allocates them.
      if (sequence === 1) await file.writev([block, block], 0)
      else await file.writev([block], (sequence % 2) * BLOCK_BYTES)
      await file.datasync()
      this.#sequence = sequence
      this.#isFailing = false
    } catch (error) {
      if (!this.#isFailing) this.#components.log.warn({ err: error }, 'cannot save the time floor')
      this.#isFailing = true
    }
  }
}

/** An installation or an upgrade is the moment at which the clock is most likely to be right. */
async function firstFloorMs(wallMs: number, dataDirectory: string): Promise<number> {
  const { birthtimeMs } = await stat(dataDirectory)
  const times = [wallMs, birthtimeMs]
  return times.find((ms) => EARLIEST_TIME_MS <= ms && ms < LATEST_START_MS) ?? EARLIEST_TIME_MS
}

interface FloorRecord {
  readonly sequence: number
  readonly floorMs: number
}

function encode({ sequence, floorMs }: FloorRecord): Buffer {
  const text = `${sequence} ${floorMs}`
  return Buffer.from(`${`${text} ${crc32(text)}`.padEnd(BLOCK_BYTES - 1)}\n`)
}

function decode(block: Buffer): FloorRecord | undefined {
  const [sequence, floorMs, checksum] = block.toString('latin1').split(' ', 3)
  if (checksum !== String(crc32(`${sequence} ${floorMs}`))) return undefined
  return { sequence: Number(sequence), floorMs: Number(floorMs) }
}
