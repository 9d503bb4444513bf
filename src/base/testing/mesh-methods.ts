import { ignored, type MeshMethod, type MeshStream } from '../mesh-method.ts'

/** Declares a method or stream with any body, for an ad hoc handler or a malformed call. */
export function unchecked(name: string): MeshMethod & MeshStream {
  return { name, callers: 'members', request: ignored, response: ignored, header: ignored }
}
