/** Requests between nodes in one process, with the checks and the encoding of the real mesh. */
import { decode, encode } from 'msgpackr'
import { SwarmError } from '../../base/errors.ts'
import { guarded, parseBody, type ManagerCheck } from '../../base/mesh-method.ts'
import type { Mesh } from '../interfaces.ts'

/** Returns a function that gives each node its mesh. */
export function memoryMeshes(
  isManager: ManagerCheck,
): (nodeId: string) => Pick<Mesh, 'handle' | 'request'> {
  const handlers = new Map<string, (body: unknown, from: string) => Promise<unknown>>()
  return (nodeId) => ({
    handle(method, handler) {
      handlers.set(`${nodeId} ${method.name}`, guarded(method, isManager, handler))
    },
    async request(to, method, request) {
      const handler = handlers.get(`${to} ${method.name}`)
      if (handler === undefined) throw new SwarmError('UNAVAILABLE', `node ${to} is unreachable`)
      const response = await handler(decode(encode(request)), nodeId)
      return parseBody(method.response, decode(encode(response)), `${method.name}: the response`)
    },
  })
}
