/** The compiled form of `test-module.c`. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

export const TEST_MODULE = readFileSync(join(import.meta.dirname, 'test-module.wasm'))

/** The header of a WebAssembly component, which is also a complete, empty one. */
export const EMPTY_COMPONENT = Buffer.from('\0asm\r\0\u0001\0', 'latin1')
