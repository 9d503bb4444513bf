/** A WebAssembly image for cluster tests and benchmarks. */
import { addWasmImage, archiveOf } from '../../src/image/testing/wasm-images.ts'
import { STAYS_UP } from '../../src/runtime/testing/test-programs.ts'
import { TEST_MODULE } from '../../src/runtime/testing/wasm-module.ts'

/**
 * Returns an archive for `load`. By default, its module prints "up" and sleeps for ten minutes.
 * Other arguments are steps of `src/runtime/testing/test-module.c`, such as `print hi exit 3`.
 */
export function wasmImageArchive(name: string): Buffer {
  const args = STAYS_UP.flat().map(String)
  return archiveOf(name, (layout) => addWasmImage(layout, TEST_MODULE, { args }))
}
