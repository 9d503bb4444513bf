/**
 * The crash test runs three server processes and an external client, and kills or freezes processes
 * at random. After each round the group must acknowledge writes again. Every few rounds and at the
 * end, all acknowledged writes must be present and all members must agree.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SLOWDOWN_FACTOR } from '../../../scripts/daemon-process.ts'
import { seededRandom } from '../../../src/base/random.ts'
import { injectFault, type FaultCounts } from './faults.ts'
import { History } from './history.ts'
import { Load } from './load.ts'
import { replaceMember } from './replacement.ts'
import { CLIENT_PORT, Member, PEER_PORT, requestWithTimeout } from './member.ts'
import type { MemberStatus, Peer } from './protocol.ts'

const MEMBERS = 3
/** Deadline for the group to recover, allowing for a busy machine. */
const RECOVERY_TIMEOUT_MS = 150_000 * SLOWDOWN_FACTOR
const CHECK_EVERY_ROUNDS = 10
const POLL_MS = 25

interface CampaignOptions {
  readonly rounds: number
  readonly seed: number
  readonly log: 'level' | 'file'
  readonly transport: 'tcp' | 'mesh'
  /**
   * Directory for the members' data. It must be empty or missing, and is removed if the test
   * passes.
   */
  readonly directory: string
  /** An otherwise unused address in 127/8. */
  readonly host: string
  readonly print?: (text: string) => void
}

/** Statistics and violations from one run. */
interface CampaignReport extends FaultCounts {
  readonly rounds: number
  readonly writes: number
  readonly acknowledgedWrites: number
  /**
   * Final number of values in the ledger: all acknowledged writes plus some with an unknown
   * outcome.
   */
  readonly ledgerLength: number
  /** Number of writes that were rejected as having no effect, by error code. */
  readonly rejections: Readonly<Record<string, number>>
  readonly reads: number
  /** Number of terms started. `leaders` counts the terms in which a write was acknowledged. */
  readonly elections: number
  readonly leaders: number
  /** The highest index that a snapshot covers. */
  readonly snapshotIndex: number
  /** Number of snapshots installed from a leader. `tornTails` counts logs truncated at startup. */
  readonly installedSnapshots: number
  readonly tornTails: number
  /** The longest wait for an acknowledged write after all members had been started. */
  readonly slowestRecoveryMs: number
  readonly violations: readonly string[]
}

/**
 * Runs the crash test.
 * @throws Error if the group does not recover or a member exits on its own
 */
export async function runCampaign(options: CampaignOptions): Promise<CampaignReport> {
  await using campaign = new Campaign(options)
  return await campaign.run()
}

class Campaign implements AsyncDisposable {
  readonly #options: CampaignOptions
  readonly #members: Member[]
  /** Every member created so far, including removed ones. */
  readonly #allMembers: Member[] = []
  /** The member that is being added. It may briefly run alongside the one that it replaces. */
  #joining: Member | undefined
  /** The port offset that no member is using. */
  #freePortOffset = MEMBERS
  readonly #history = new History()
  readonly #load: Load
  readonly #faultCounts: FaultCounts = {
    kills: 0,
    freezes: 0,
    partitions: 0,
    transfers: 0,
    replacements: 0,
  }
  #slowestRecoveryMs = 0
  #snapshotIndex = 0
  #term = 0

  constructor(options: CampaignOptions) {
    this.#options = options
    this.#members = Array.from({ length: MEMBERS }, (_none, portOffset) =>
      this.#createMember(portOffset, true),
    )
    const random = seededRandom(options.seed ^ 0x10ad)
    this.#load = new Load({ members: this.#members, history: this.#history, random })
  }

  async run(): Promise<CampaignReport> {
    const { rounds, seed, print = () => {}, directory } = this.#options
    const context = {
      members: this.#members,
      random: seededRandom(seed),
      counts: this.#faultCounts,
      leader: () => this.#load.leader,
      replace: (position: number, disturb: () => Promise<void>) => this.#replace(position, disturb),
    }
    for (const member of this.#members) member.start()
    for (const member of this.#members) await member.untilBootstrapped()
    this.#load.start()
    await this.#untilWriteAcknowledged()
    for (let round = 1; round <= rounds && this.#history.violations.length === 0; round += 1) {
      const fault = await injectFault(context)
      await this.#untilWriteAcknowledged()
      const { acknowledgedWrites } = this.#history
      print(`round ${round}: ${fault}, ${acknowledgedWrites} acknowledged writes`)
      if (round % CHECK_EVERY_ROUNDS !== 0) continue
      await this.#check()
      this.#load.start()
    }
    if (this.#history.violations.length === 0) await this.#check()
    await this.#load.stop()
    const report = this.#report()
    if (report.violations.length === 0) rmSync(directory, { recursive: true })
    return report
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#load.stop()
    for (const member of this.#allMembers) await member.kill()
  }

  /** Creates a new member that listens on the ports at `portOffset`. */
  #createMember(portOffset: number, isFirst: boolean): Member {
    const { host, log, transport, directory } = this.#options
    const name = `member-${this.#allMembers.length}`
    const settings = {
      self: { name, address: `${host}:${PEER_PORT + portOffset}` },
      ...{ host, log, transport, clientPort: CLIENT_PORT + portOffset },
      directory: join(directory, name),
    }
    const member = new Member(settings, { isFirst, peers: () => this.#peers() })
    this.#allMembers.push(member)
    return member
  }

  #peers(): readonly Peer[] {
    const joining = this.#joining === undefined ? [] : [this.#joining]
    return [...this.#members, ...joining].map(({ self }) => self)
  }

  async #replace(position: number, disturb: () => Promise<void>): Promise<void> {
    const old = this.#members[position]
    if (old === undefined) return
    const joining = this.#createMember(this.#freePortOffset, false)
    this.#joining = joining
    await replaceMember({
      old,
      joining,
      disturb,
      members: this.#members,
      until: (description, condition) => this.#until(description, condition),
    })
    this.#freePortOffset = old.portOffset
    this.#members[position] = joining
    this.#joining = undefined
    await old.kill()
  }

  /** Waits until another write is acknowledged. */
  async #untilWriteAcknowledged(): Promise<void> {
    const before = this.#history.acknowledgedWrites
    const start = performance.now()
    await this.#until('a write is acknowledged', () =>
      Promise.resolve(this.#history.acknowledgedWrites > before),
    )
    this.#slowestRecoveryMs = Math.max(this.#slowestRecoveryMs, performance.now() - start)
  }

  /** Stops the load, waits until all members agree, and checks every value. */
  async #check(): Promise<void> {
    await this.#load.stop()
    let statuses: readonly MemberStatus[] = []
    await this.#until('all members agree', async () => {
      const responses = await Promise.all(
        this.#members.map((member) => requestWithTimeout(member, { type: 'status' })),
      )
      statuses = responses.filter((response) => response?.type === 'status')
      const [first] = statuses
      return statuses.length === MEMBERS && statuses.every((status) => hasSameLedger(status, first))
    })
    for (const { term, snapshotIndex } of statuses) {
      this.#term = Math.max(this.#term, term)
      this.#snapshotIndex = Math.max(this.#snapshotIndex, snapshotIndex)
    }
    const invocation = this.#history.begin()
    const from = this.#history.checkedLength
    await this.#until('the ledger is read', async () => {
      const response = await requestWithTimeout(this.#members[this.#load.leader], {
        type: 'tail',
        from,
      })
      if (response?.type !== 'tail') return false
      this.#history.onTail(response.values, response.digest, invocation)
      return true
    })
    const [status] = statuses
    if (status !== undefined && status.length > this.#history.checkedLength) {
      this.#history.violations.push('members stored more values than a linearizable read returned')
    }
  }

  async #until(description: string, condition: () => Promise<boolean>): Promise<void> {
    const deadline = performance.now() + RECOVERY_TIMEOUT_MS
    while (!(await condition())) {
      const exitReason = this.#allMembers.find(
        (member) => member.exitReason !== undefined,
      )?.exitReason
      if (exitReason !== undefined) throw new Error(exitReason)
      if (performance.now() > deadline) {
        throw new Error(
          `timed out after ${RECOVERY_TIMEOUT_MS} ms waiting until ${description}; see ${this.#options.directory}`,
        )
      }
      await sleep(POLL_MS)
    }
  }

  #countInOutputs(text: string): number {
    const counts = this.#allMembers.map((member) => member.output().split(text).length - 1)
    return counts.reduce((sum, count) => sum + count, 0)
  }

  #report(): CampaignReport {
    return {
      ...this.#faultCounts,
      rounds: this.#options.rounds,
      writes: this.#load.writes,
      acknowledgedWrites: this.#history.acknowledgedWrites,
      ledgerLength: this.#history.checkedLength,
      rejections: this.#load.rejections,
      reads: this.#history.reads,
      elections: this.#term - 1,
      leaders: this.#load.termsWithWrites.size,
      snapshotIndex: this.#snapshotIndex,
      installedSnapshots: this.#countInOutputs('"installed a snapshot"'),
      tornTails: this.#countInOutputs('"truncated torn raft log"'),
      slowestRecoveryMs: Math.round(this.#slowestRecoveryMs),
      violations: this.#history.violations,
    }
  }
}

function hasSameLedger(status: MemberStatus, other: MemberStatus | undefined): boolean {
  return status.length === other?.length && status.digest === other.digest
}
