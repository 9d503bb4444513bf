import * as z from 'zod'
import { meshMethod } from '../../base/mesh-method.ts'

/** The most addresses that one request may probe. */
export const PROBES_MAX = 32

const protocol = () => z.enum(['tcp', 'udp'])

/** Resolves a name or an address as one of the receiver's tasks would. */
export const RESOLVE_METHOD = meshMethod({
  name: 'connectivity.resolve',
  callers: 'managers',
  request: () => z.object({ taskId: z.string(), host: z.string() }),
  response: () =>
    z.object({
      /** The resolver forwards an `unknown` name. `none` means that the node has no resolver. */
      source: z.enum(['address', 'hosts-file', 'resolver', 'unknown', 'none']),
      addresses: z.array(z.string()),
      /** The addresses that get new connections, after load balancing. */
      backends: z.array(z.string()),
      /** Why the task cannot connect to its resolver. */
      resolverError: z.string().optional(),
    }),
})

/** Pings addresses and connects to them from the network namespace of a task. */
export const PROBE_METHOD = meshMethod({
  name: 'connectivity.probe',
  callers: 'managers',
  request: () =>
    z.object({
      taskId: z.string(),
      protocol: protocol(),
      port: z.int().min(1).max(65_535),
      /** A virtual address has no node, and is not pinged. */
      targets: z
        .array(z.object({ address: z.ipv4(), nodeId: z.string().optional() }))
        .max(PROBES_MAX),
    }),
  response: () =>
    z.array(
      z.object({
        address: z.string(),
        /** `connected`, `refused`, `timed out` or another error. Absent for UDP. */
        outcome: z.string().optional(),
        answersPing: z.boolean(),
        path: z.object({ kind: z.string(), reason: z.string() }).optional(),
      }),
    ),
})

/** Reads the sockets of a task, without connecting to it. */
export const SOCKETS_METHOD = meshMethod({
  name: 'connectivity.sockets',
  callers: 'managers',
  request: () => z.object({ taskId: z.string(), protocol: protocol() }),
  response: () => z.array(z.object({ port: z.int(), isLoopback: z.boolean() })),
})
