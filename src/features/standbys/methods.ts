import * as z from 'zod'
import {
  absentOr,
  ignored,
  meshMethod,
  unboundedList,
  type ResponseOf,
} from '../../base/mesh-method.ts'
import { TASK_STATES } from '../../store/tables/tasks.ts'

export const TEXT_MAX = 1_000
export const KEPT_MAX = 20
/** A century. Clocks can be that wrong, and the result must still be a valid date. */
export const AGE_MS_MAX = 100 * 365 * 86_400_000
/** The last time that a date can hold. */
const TIME_MS_MAX = 8.64e15

/** Lists the pairs of a node. Only managers and the nodes of its site get an answer. */
export const SIDES_METHOD = meshMethod({
  name: 'standby.sides',
  callers: 'members',
  request: ignored,
  response() {
    const text = z.string().max(TEXT_MAX)
    const task = z.object({
      id: z.string().regex(/^\w{1,64}$/),
      state: z.enum(TASK_STATES),
      timestamp: text,
      message: text,
      err: absentOr(text),
      pid: absentOr(z.int()),
    })
    const age = z.number().min(0).max(AGE_MS_MAX)
    const time = z.number().min(0).max(TIME_MS_MAX)
    const keptAs = z.array(text).max(KEPT_MAX)
    const rollback = z.object({
      fromMs: absentOr(time),
      untilMs: time,
      isCopyOld: absentOr(z.boolean()),
      isUnused: absentOr(z.boolean()),
      keptAs: absentOr(keptAs),
    })
    return unboundedList(
      z.object({
        pairId: text,
        turn: z.int().nonnegative(),
        mayRun: z.boolean(),
        task: absentOr(task),
        obstacle: absentOr(text),
        // An age does not depend on the two nodes' clocks agreeing.
        copyAgeMs: absentOr(age),
        copyError: absentOr(text),
        pace: absentOr(
          z.object({
            intervalMs: age,
            isStretched: absentOr(z.boolean()),
            pausedShare: absentOr(z.number().min(0).max(1)),
          }),
        ),
        keptAs,
        removal: absentOr(text),
        isCopyOld: absentOr(z.boolean()),
        isBooting: absentOr(z.boolean()),
        isPartnerServing: absentOr(z.boolean()),
        rollback: absentOr(rollback),
      }),
    )
  },
})

/** One node's side of a pair. */
export type Side = ResponseOf<typeof SIDES_METHOD>[number]
