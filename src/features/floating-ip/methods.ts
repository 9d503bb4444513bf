import * as z from 'zod'
import { absentOr, ignored, meshMethod, type ResponseOf } from '../../base/mesh-method.ts'
import { FLOATING_ADDRESSES_MAX } from '../../store/specs/floating-label.ts'

const ERROR_LENGTH_MAX = 600

/** Asks a node which of its floating addresses it holds. */
export const STATES_METHOD = meshMethod({
  name: 'floating.states',
  callers: 'members',
  request: ignored,
  response: () => {
    const error = absentOr(z.string().max(ERROR_LENGTH_MAX))
    const state = z.object({ address: z.string(), isHeld: z.boolean(), error })
    return z.array(state).max(FLOATING_ADDRESSES_MAX)
  },
})

export type AddressState = ResponseOf<typeof STATES_METHOD>[number]
