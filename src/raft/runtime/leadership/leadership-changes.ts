/**
 * Leadership changes requested by the application: transfer, step down and campaign. Source: Ongaro
 * §3.10; hashicorp/raft `LeadershipTransfer`.
 */
import { RaftError, isRaftError } from '../../base/errors.ts'
import { NO_PEER, type Term } from '../../core/log/entry.ts'
import type { Role } from '../../core/ready.ts'
import type { Driver } from '../driver.ts'
import { memberNumber } from '../membership/member-numbers.ts'
import type { CallOptions } from '../log/pending-calls.ts'
import type { ServerId } from '../interfaces.ts'
import { bestSuccessor, type Leader } from './succession.ts'

/** This member's view of the current leader. */
export interface Leadership {
  readonly leader: ServerId | undefined
  readonly term: Term
  /** Whether this member leads. Use `barrier` to be sure that it has applied all earlier writes. */
  readonly isLeader: boolean
}

/** The subset of `Raft` that these functions use. */
interface Member extends Leader {
  readonly role: Role
  onLeadership(listener: (leadership: Leadership) => void): () => void
}

export interface LeadershipComponents {
  readonly raft: Member
  readonly driver: Pick<
    Driver<unknown>,
    'emitter' | 'calls' | 'act' | 'core' | 'links' | 'membership' | 'options' | 'isRunning'
  >
}

/** Transfers leadership to `to` or the best voter. The caller must check that this member leads. */
export async function transferLeadership(
  { raft, driver }: LeadershipComponents,
  to: ServerId | undefined,
  options: CallOptions,
): Promise<void> {
  const target = to ?? bestSuccessor(raft, driver.emitter.contacts)
  if (target === raft.id) return
  if (driver.membership.suffrageOf(target) !== 'voter') {
    throw new RaftError('NOT_FOUND', `server ${target} is not a voter`)
  }
  const peerId = memberNumber(target)
  if (driver.core.transferee !== NO_PEER && driver.core.transferee !== peerId) {
    throw new RaftError('FAILED_PRECONDITION', 'raft: another leadership transfer is in progress')
  }
  const message = `raft: server ${target} did not take over in time`
  const timeoutMs = options.timeoutMs ?? 2 * electionTimeoutMs(driver)
  const call = driver.calls.start<void>({ ...options, timeoutMs }, message)
  const unsubscribe = raft.onLeadership(({ isLeader, leader }) => {
    if (!isLeader && leader !== undefined) call.resolve()
  })
  try {
    driver.act(() => driver.core.transferLeader(peerId))
    await call.promise
  } finally {
    unsubscribe()
  }
}

/** Tries to transfer leadership, and steps down even if no voter takes over. */
export async function stepDown(
  components: LeadershipComponents,
  options: CallOptions,
): Promise<void> {
  const { raft, driver } = components
  if (driver.membership.conf.voters.length < 2) {
    throw new RaftError('FAILED_PRECONDITION', 'raft: there is no other voter to take over')
  }
  try {
    await transferLeadership(components, undefined, options)
  } catch (error) {
    if (!isRaftError(error, 'TIMED_OUT') && !isRaftError(error, 'FAILED_PRECONDITION')) throw error
    if (raft.role !== 'leader' || !driver.isRunning) return
    driver.act(() => driver.core.stepDown())
  }
}

/** Starts an election immediately. */
export async function campaign(
  { raft, driver }: LeadershipComponents,
  options: CallOptions,
): Promise<void> {
  if (raft.role === 'leader') return
  if (driver.membership.suffrageOf(raft.id) !== 'voter') {
    throw new RaftError('FAILED_PRECONDITION', `server ${raft.id} is not a voter`)
  }
  const timeoutMs = options.timeoutMs ?? 2 * electionTimeoutMs(driver)
  const message = `raft: server ${raft.id} was not elected in time`
  const call = driver.calls.start<void>({ ...options, timeoutMs }, message)
  const unsubscribe = raft.onLeadership(({ isLeader }) => {
    if (isLeader) call.resolve()
  })
  try {
    driver.act(() => driver.core.campaign())
    await call.promise
  } finally {
    unsubscribe()
  }
}

function electionTimeoutMs({ options, links }: LeadershipComponents['driver']): number {
  return options.tickMs * options.electionTicks + links.lateMs
}
