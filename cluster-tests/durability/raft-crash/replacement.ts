/**
 * Replaces a member with a new one. The new member starts with empty stores, joins as a learner and
 * is promoted once it has caught up; then the old one is removed. A failed call may still have
 * taken effect, so each step is retried until a linearizable read of the membership confirms it.
 */
import { requestWithTimeout, type Member } from './member.ts'
import type { Reply, MembershipChange } from './protocol.ts'

type Configuration = Extract<Reply, { readonly type: 'configuration' }>

interface Replacement {
  readonly old: Member
  readonly joining: Member
  /** The members before the replacement, including `old`. */
  readonly members: readonly Member[]
  /** Injects a fault and leaves all members running afterwards. */
  readonly disturb: () => Promise<void>
  /**
   * Polls until the condition holds.
   * @throws Error after the deadline
   */
  readonly until: (description: string, condition: () => Promise<boolean>) => Promise<void>
}

/** Resolves once `joining` is a voter and `old` has been removed. */
export async function replaceMember(replacement: Replacement): Promise<void> {
  const { old, joining, disturb } = replacement
  joining.start()
  await retryChangeUntil(replacement, 'addLearner', ({ learners, voters }) =>
    [...learners, ...voters].includes(joining.name),
  )
  await disturb()
  await retryChangeUntil(replacement, 'addVoter', ({ voters }) => voters.includes(joining.name))
  await disturb()
  await retryChangeUntil(replacement, 'removeServer', ({ voters }) => !voters.includes(old.name))
}

async function retryChangeUntil(
  replacement: Replacement,
  change: MembershipChange,
  isDone: (configuration: Configuration) => boolean,
): Promise<void> {
  const { old, joining, until, members } = replacement
  const { self } = change === 'removeServer' ? old : joining
  await until(`${change} ${self.name}`, async () => {
    for (const member of [...members, joining]) {
      const configuration = await requestWithTimeout(member, { type: 'configuration' })
      if (configuration?.type !== 'configuration') continue
      if (isDone(configuration)) return true
      break
    }
    // Send the change to every member until one accepts it. Only the leader does, and the leader
    // may be the new member. The others reject the change immediately.
    for (const member of [...members, joining]) {
      const response = await requestWithTimeout(member, { type: 'change', change, peer: self })
      if (response?.type === 'done') break
    }
    return false
  })
}
