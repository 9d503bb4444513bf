import { guarded, parseBody } from '../base/mesh-method.ts'
import type { MeshMethod, MethodHandler, Sent } from '../base/mesh-method.ts'
import type { Mesh, RequestOptions } from './interfaces.ts'

/** Wraps a mesh so that a node can also call its own handlers, whatever its role. */
export class Loopback {
  readonly #mesh: Pick<Mesh, 'handle' | 'request'>
  readonly #nodeId: string
  readonly #handlers = new Map<string, (body: unknown, from: string) => Promise<unknown>>()

  constructor(mesh: Pick<Mesh, 'handle' | 'request'>, nodeId: string) {
    this.#mesh = mesh
    this.#nodeId = nodeId
  }

  handle<In, Out>(method: MeshMethod<In, Out>, handler: NoInfer<MethodHandler<In, Out>>): void {
    this.#mesh.handle(method, handler)
    this.#handlers.set(
      method.name,
      guarded(method, () => true, handler),
    )
  }

  readonly request = async <In, Out>(
    to: string,
    method: MeshMethod<In, Out>,
    body: NoInfer<Sent<In>>,
    options?: RequestOptions,
  ): Promise<Out> => {
    const handler = to === this.#nodeId ? this.#handlers.get(method.name) : undefined
    if (handler === undefined) return await this.#mesh.request(to, method, body, options)
    return parseBody(method.response, await handler(body, to), `${method.name}: the response`)
  }
}
