/** Gives the autoscaler, which runs among the leader's loops, its source of measurements. */
import type { Feature } from '../../daemon/feature.ts'

export const autoscaling: Feature = {
  open({ api, whileMember }) {
    whileMember((member) => member.measureTasksWith(api.usage))
    return { components: {} }
  },
}
