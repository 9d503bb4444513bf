/** The heartbeat of two partners. Each side describes all the pairs that they share. */
import * as z from 'zod'
import { absentOr, meshMethod, unboundedList } from '../../base/mesh-method.ts'
import type { BranchUse, UseCounts } from '../../store/branch-use.ts'
import type { PairMessage } from '../../store/takeover-rule.ts'

/** Leaves room to count on from any turn that a partner may claim. */
const TURN_MAX = 2 ** 40

const id = (): z.ZodString => z.string().max(64)

const counts = (): Record<keyof UseCounts, z.ZodInt> => ({
  requests: z.int().min(0),
  unheardRequests: z.int().min(0),
  untimedRequests: z.int().min(0),
  serviceMs: z.int().min(0),
  uncountedMs: z.int().min(0),
})

export const branchUse = (): z.ZodType<BranchUse> =>
  z.object({
    ...counts(),
    isChosen: absentOr(z.boolean()),
    snapshot: absentOr(z.object({ ...counts(), id: absentOr(id()), endsDisplaced: z.boolean() })),
  })

const messages = (): z.ZodType<PairMessage[]> =>
  unboundedList(
    z.object({
      id: id(),
      turn: z.int().min(0).max(TURN_MAX),
      activity: z.enum(['idle', 'stuck', 'starting', 'running']),
      request: absentOr(id()),
      granted: absentOr(id()),
      isCopying: absentOr(z.boolean()),
      isLeaving: absentOr(z.boolean()),
      use: absentOr(branchUse()),
      displaced: absentOr(branchUse()),
      copyId: absentOr(id()),
    }),
  )

/** A message counts only for a pair whose other node is the caller. */
export const HEARTBEAT_METHOD = meshMethod({
  name: 'standby.heartbeat',
  callers: 'members',
  request: messages,
  response: messages,
})
