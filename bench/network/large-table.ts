/** A large table of virtual servers, in the form that the drivers accept. */
import type { VirtualServer } from '../../src/network/interfaces.ts'

export const SERVICES = 1_000
/** Number of backends per service. */
export const BACKENDS = 10

export function buildServers(): VirtualServer[] {
  return Array.from({ length: SERVICES }, (_unused, index) => buildServer(index, 4))
}

/** Builds virtual server number `index`, whose first backend has the given weight. */
export function buildServer(index: number, weight: number): VirtualServer {
  return {
    id: `service${index}/net`,
    protocol: 'any',
    address: `10.96.${index >> 8}.${index & 255}`,
    port: 0,
    backends: Array.from({ length: BACKENDS }, (_none, n) => ({
      taskId: `t${index}.${n}`,
      nodeId: 'n',
      local: false,
      routed: true,
      address: `10.${32 + (index >> 8)}.${index & 255}.${n + 1}`,
      port: 0,
      weight: n === 0 ? weight : 4,
    })),
  }
}
