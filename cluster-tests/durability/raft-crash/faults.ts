/**
 * The faults that the crash test injects, one per round. The seed determines every random choice,
 * but deliberately not what the members are doing when a fault hits: that depends on the machine's
 * timing.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Random } from '../../../src/base/random.ts'
import type { Member } from './member.ts'

const PAUSE_MS_MAX = 500
const DOWN_MS_MAX = 700
/** Freezes last from less than one election timeout to several. */
const FROZEN_MS_MAX = 2500
const TRANSFER_MS_MAX = 50
const TRANSFERS = 4

/** Counts of the injected faults. */
export interface FaultCounts {
  kills: number
  freezes: number
  partitions: number
  transfers: number
  /** Each replacement adds a learner, promotes it and removes the old member. */
  replacements: number
}

/** The members, counters and helpers that a fault uses. */
interface FaultContext {
  readonly members: readonly Member[]
  /** Replaces the member at this position with a new one, calling `disturb` between the steps. */
  readonly replace: (position: number, disturb: () => Promise<void>) => Promise<void>
  readonly random: Random
  readonly counts: FaultCounts
  /** Returns the position of the presumed leader. */
  readonly leader: () => number
}

type Fault = (context: FaultContext) => Promise<void>

/** Each fault kills at least one process. Repeated entries are chosen more often. */
const FAULTS: readonly Fault[] = [
  killOne,
  killOne,
  killLeader,
  killLeader,
  killLeader,
  killTwo,
  killAll,
  killWhileStarting,
  freezeLeaderThenKillOther,
  freezeThenKill,
  transferThenKill,
  partitionLeaderThenKill,
  partitionLeaderThenKill,
  transferWhilePausing,
  replaceOne,
  replaceOne,
  replaceOne,
  replaceLeader,
]

/**
 * Runs one round: waits, injects a random fault and restarts all members. Returns the fault's name.
 */
export async function injectFault(context: FaultContext): Promise<string> {
  const { members, random } = context
  await pause(context, PAUSE_MS_MAX)
  const fault = FAULTS[random.integer(FAULTS.length)] ?? killOne
  await fault(context)
  for (const member of shuffled(members, random)) {
    if (member.isFrozen) member.thaw()
    if (member.isRunning) continue
    await pause(context, DOWN_MS_MAX)
    member.start()
  }
  return fault.name
}

async function killOne(context: FaultContext): Promise<void> {
  await kill(context, randomMember(context))
}

async function killLeader(context: FaultContext): Promise<void> {
  await kill(context, presumedLeader(context))
}

async function killTwo(context: FaultContext): Promise<void> {
  const [first, second] = shuffled(context.members, context.random)
  await Promise.all([kill(context, first), kill(context, second)])
}

/**
 * Kills all members at once. This resembles a power failure, except that the page cache survives.
 */
async function killAll(context: FaultContext): Promise<void> {
  await Promise.all(context.members.map((member) => kill(context, member)))
}

/** Kills a member, restarts it, and kills it again while it reads its log or catches up. */
async function killWhileStarting(context: FaultContext): Promise<void> {
  const victim = randomMember(context)
  await kill(context, victim)
  victim?.start()
  await pause(context, DOWN_MS_MAX)
  await kill(context, victim)
}

/**
 * Freezes the leader, possibly across an election, so that it wakes up believing that it is still
 * the leader. Then kills a random member.
 */
async function freezeLeaderThenKillOther(context: FaultContext): Promise<void> {
  const leader = presumedLeader(context)
  freeze(context, leader)
  await pause(context, FROZEN_MS_MAX)
  leader?.thaw()
  await pause(context, PAUSE_MS_MAX)
  await kill(context, randomMember(context))
}

async function freezeThenKill(context: FaultContext): Promise<void> {
  const victim = randomMember(context)
  freeze(context, victim)
  await pause(context, FROZEN_MS_MAX)
  await kill(context, victim)
}

async function transferThenKill(context: FaultContext): Promise<void> {
  const leader = presumedLeader(context)
  context.counts.transfers += 1
  void leader?.request({ type: 'transfer' })
  await pause(context, 50)
  await kill(context, leader)
}

/**
 * Partitions the leader. A buggy leader would keep serving clients after the others elect a new
 * one.
 */
async function partitionLeaderThenKill(context: FaultContext): Promise<void> {
  const leader = presumedLeader(context)
  context.counts.partitions += 1
  void leader?.request({ type: 'partition', isPartitioned: true })
  await pause(context, FROZEN_MS_MAX)
  void leader?.request({ type: 'partition', isPartitioned: false })
  await pause(context, PAUSE_MS_MAX)
  await kill(context, randomMember(context))
}

/** Transfers leadership repeatedly while freezing and thawing members, then kills one. */
async function transferWhilePausing(context: FaultContext): Promise<void> {
  for (let transfer = 0; transfer < TRANSFERS; transfer += 1) {
    const frozen = context.random.integer(2) === 0 ? randomMember(context) : presumedLeader(context)
    context.counts.transfers += 1
    void presumedLeader(context)?.request({ type: 'transfer' })
    await pause(context, TRANSFER_MS_MAX)
    freeze(context, frozen)
    await pause(context, PAUSE_MS_MAX)
    frozen?.thaw()
  }
  await kill(context, randomMember(context))
}

/** Adds and promotes a new member and removes an old one, killing members along the way. */
async function replaceOne(context: FaultContext): Promise<void> {
  await replace(context, context.random.integer(context.members.length))
}

async function replaceLeader(context: FaultContext): Promise<void> {
  await replace(context, context.leader())
}

async function replace(context: FaultContext, position: number): Promise<void> {
  context.counts.replacements += 1
  await context.replace(position, async () => {
    await pause(context, PAUSE_MS_MAX)
    const victim = context.random.integer(2) === 0 ? presumedLeader(context) : randomMember(context)
    const kind = context.random.integer(4)
    if (kind === 0) freeze(context, victim)
    else if (kind < 3) await kill(context, victim)
    await pause(context, PAUSE_MS_MAX)
    if (victim?.isFrozen === true) victim.thaw()
    victim?.start()
  })
  await kill(context, randomMember(context))
}

async function kill({ counts }: FaultContext, member: Member | undefined): Promise<void> {
  if (member?.isRunning !== true) return
  counts.kills += 1
  await member.kill()
}

function freeze({ counts }: FaultContext, member: Member | undefined): void {
  counts.freezes += 1
  member?.freeze()
}

function randomMember({ members, random }: FaultContext): Member | undefined {
  return members[random.integer(members.length)]
}

function presumedLeader({ members, leader }: FaultContext): Member | undefined {
  return members[leader()]
}

function pause({ random }: FaultContext, limitMs: number): Promise<void> {
  return sleep(random.integer(limitMs))
}

function shuffled<T>(values: readonly T[], random: Random): readonly T[] {
  const result = [...values]
  for (let last = result.length - 1; last > 0; last -= 1) {
    const other = random.integer(last + 1)
    const [a, b] = [result[last], result[other]]
    if (a === undefined || b === undefined) continue
    result[last] = b
    result[other] = a
  }
  return result
}
