import * as z from 'zod'
import { absentOr, ignored, meshMethod, unboundedList } from '../../base/mesh-method.ts'
import type { ResponseOf } from '../../base/mesh-method.ts'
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

/** Asks a node which published ports it would serve on each address that it is able to hold. */
export const PORTS_METHOD = meshMethod({
  name: 'floating.ports',
  callers: 'members',
  /** `hasChanged` is set if the caller's own answer has changed. */
  request: () => z.object({ hasChanged: z.boolean() }),
  response: () => {
    const ports = unboundedList(z.string())
    const entry = { address: z.string(), isHeld: z.boolean(), published: ports, served: ports }
    return z.object({
      /** The index of the node's replica. */
      index: z.number(),
      /** The index at which a service was last created or changed. */
      serviceVersion: z.number(),
      hasLeader: z.boolean(),
      addresses: z.array(z.object(entry)).max(FLOATING_ADDRESSES_MAX),
    })
  },
})

export type NodePorts = ResponseOf<typeof PORTS_METHOD>
