/** The layer of a Wasm artifact is a bare module, which is unpacked like a tar of one file. */
import { SwarmError } from '../../base/errors.ts'
import { tarEnd, tarHeader, tarPadding } from '../../formats/tar/tar-writer.ts'
import { WASM_MODULE_PATH } from '../oci/oci-document.ts'

const MAGIC = Buffer.from('\0asm')

/**
 * Unpacked layers are shared by digest, so this rejects other content: a manifest must not be able
 * to declare another image's tar to be a module.
 * @yields a tar that contains the module
 * @throws INVALID_ARGUMENT
 */
export async function* moduleAsTar(
  module: AsyncIterable<Uint8Array>,
  { subject, sizeBytes }: { readonly subject: string; readonly sizeBytes: number },
): AsyncGenerator<Uint8Array, void> {
  yield tarHeader({ path: WASM_MODULE_PATH.slice(1), mode: 0o755, sizeBytes })
  let head = Buffer.alloc(0)
  for await (const chunk of module) {
    head = Buffer.concat([head, chunk.subarray(0, MAGIC.length - head.length)])
    if (head.length === MAGIC.length && !head.equals(MAGIC)) break
    yield chunk
  }
  if (!head.equals(MAGIC)) {
    throw new SwarmError('INVALID_ARGUMENT', `${subject}: not a WebAssembly module`)
  }
  yield Buffer.concat([tarPadding(sizeBytes), tarEnd()])
}
