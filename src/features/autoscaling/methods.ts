/** Only the leader measures autoscaled services. Other managers ask it, for `skein explain`. */
import * as z from 'zod'
import type { MeshMethod } from '../../base/mesh-method.ts'
import type { AutoscalingStatus } from './interfaces.ts'

/** The request is a service ID. */
export const AUTOSCALING_METHOD: MeshMethod<string, AutoscalingStatus> = {
  name: 'control.autoscaling',
  callers: 'managers',
  request: () => z.string(),
  response: () => {
    const resource = z.enum(['cpu', 'memory'])
    const loads = z.array(z.object({ resource, percent: z.number(), targetPercent: z.number() }))
    return z.object({ reason: z.string(), loads, measured: z.int().min(0), ageMs: z.int().min(0) })
  },
}
