import { ignored, type MeshMethod, type MeshStream, parseBody } from '../mesh-method.ts'

/** Declares a method or stream with any body, for an ad hoc handler or a malformed call. */
export function unchecked(name: string): MeshMethod & MeshStream {
  return { name, callers: 'members', request: ignored, response: ignored, header: ignored }
}

/** Builds a `request` function whose responses come from `respond`, and are validated as usual. */
export function fakeRequest(
  respond: (nodeId: string, name: string, body: unknown, signal?: AbortSignal) => unknown,
) {
  return async <Request, Response>(
    nodeId: string,
    { name, response }: MeshMethod<Request, Response>,
    body: unknown,
    options?: { readonly signal?: AbortSignal },
  ): Promise<Response> =>
    parseBody(response, await respond(nodeId, name, body, options?.signal), name)
}
