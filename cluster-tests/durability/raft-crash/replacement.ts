/**
 * Replaces a member with a new one. The new member starts with empty stores, joins as a learner and
 * is promoted once it has caught up; then the old one is removed. Each step is retried until a
 * linearizable read confirms it, because a failed call may still have taken effect.
 */
import { requestWithTimeout, type Member } from './member.ts'
import type { Reply, Change } from './protocol.ts'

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
  await step(replacement, 'addLearner', ({ learners, voters }) =>
    [...learners, ...voters].includes(joining.name),
  )
  await disturb()
  await step(replacement, 'addVoter', ({ voters }) => voters.includes(joining.name))
  await disturb()
  await step(replacement, 'removeServer', ({ voters }) => !voters.includes(old.name))
}

async function step(
  replacement: Replacement,
  change: Change,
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
    // Only the leader accepts the change, and it may be the new member. The others reject it
    // immediately.
    for (const member of [...members, joining]) {
      const response = await requestWithTimeout(member, { type: 'change', change, peer: self })
      if (response?.type === 'done') break
    }
    return false
  })
}
