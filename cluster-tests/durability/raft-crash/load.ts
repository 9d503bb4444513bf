/** The external client: several workers that write and read continuously and record the results. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Random } from '../../../src/base/random.ts'
import type { History } from './history.ts'
import type { NoReply, Member } from './member.ts'
import { KEYS, type Reply } from './protocol.ts'

const WORKERS = 16
/** How long a worker waits for a response. A late response is still recorded. */
const RESPONSE_TIMEOUT_MS = 1000
/** Average pause between a worker's operations. The load should be steady, not maximal. */
const PAUSE_MS = 12
const WRITES_PERCENT = 70
const COMMAND_BYTES_MAX = 2048
/** One in this many commands is large enough to fill much of a log segment. */
const LARGE_ONE_IN = 150
const LARGE_BYTES = 200_000

/** Error codes that guarantee that a write had no effect. */
const NO_EFFECT_CODES: ReadonlySet<string> = new Set([
  'NOT_LEADER',
  'RESOURCE_EXHAUSTED',
  // During a leadership transfer, writes are rejected with this code before they enter the log
  // (runtime/log/proposals.ts).
  'UNAVAILABLE',
])

interface Components {
  readonly members: readonly Member[]
  readonly history: History
  readonly random: Random
}

/** Writes and reads until it is stopped. */
export class Load {
  readonly #components: Components
  #lastValue = 0
  #leader = 0
  #workers: Promise<void>[] = []
  #stopped = false
  /** Terms whose leaders acknowledged a write. */
  readonly termsWithWrites: Set<number> = new Set()
  /** Number of rejected writes by error code. */
  readonly rejections: Record<string, number> = {}
  /** Number of writes started. */
  get writes(): number {
    return this.#lastValue
  }

  constructor(components: Components) {
    this.#components = components
  }

  /** Position of the presumed leader. */
  get leader(): number {
    return this.#leader
  }

  start(): void {
    this.#stopped = false
    this.#workers = Array.from({ length: WORKERS }, () => this.#runWorker())
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#workers)
  }

  async #runWorker(): Promise<void> {
    const { random } = this.#components
    while (!this.#stopped) {
      const operation = random.integer(100) < WRITES_PERCENT ? this.#write() : this.#read()
      await Promise.race([operation, sleep(RESPONSE_TIMEOUT_MS)])
      await sleep(random.integer(2 * PAUSE_MS))
    }
  }

  async #write(): Promise<void> {
    const { members, history, random } = this.#components
    this.#lastValue += 1
    const value = this.#lastValue
    const target = this.#leader
    const isLarge = random.integer(LARGE_ONE_IN) === 0
    const sizeBytes = isLarge ? LARGE_BYTES : random.integer(COMMAND_BYTES_MAX)
    const invocation = history.beginWrite(value)
    const response = await members[target]?.request({ type: 'write', value, sizeBytes })
    if (response?.type === 'written') {
      history.onWritten(value, response.position, invocation)
      this.termsWithWrites.add(response.term)
      return
    }
    if (response?.type === 'failed' && NO_EFFECT_CODES.has(response.code)) {
      history.onRejected(value)
      this.rejections[response.code] = (this.rejections[response.code] ?? 0) + 1
    }
    this.#updateLeader(target, response)
  }

  /** Reads go to a random member, which is usually not the leader. */
  async #read(): Promise<void> {
    const { members, history, random } = this.#components
    const key = random.integer(KEYS)
    const invocation = history.begin()
    const member = members[random.integer(members.length)]
    const response = await member?.request({ type: 'read', key })
    if (response?.type === 'value')
      history.onRead({ key, last: response.last }, response.length, invocation)
  }

  #updateLeader(target: number, response: Reply | NoReply | undefined): void {
    if (this.#leader !== target) return
    const { members } = this.#components
    const name = response?.type === 'failed' ? response.leader : ''
    const hint = members.findIndex((member) => member.name === name)
    this.#leader = hint >= 0 && hint !== target ? hint : (target + 1) % members.length
  }
}
