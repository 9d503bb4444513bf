/**
 * Entry point of the single executable (`scripts/executable.ts`). It runs either `skein` itself or
 * the child process that unpacks an image layer. The child does not load the main bundle, which
 * would use more memory than the unpacking does.
 */
import { createRequire } from 'node:module'
import { getAsset } from 'node:sea'
import { compileFunction, constants } from 'node:vm'
import { UNPACK_COMMAND } from './image/unpack/protocol.ts'

const [, , command] = process.argv
if (command === UNPACK_COMMAND) await import('./image/unpack/child.ts')
else if (command === 'daemon' && process.env['MALLOC_ARENA_MAX'] === undefined) {
  // Re-execute with the variable set, as `./skein` does: the allocator reads it only at process
  // start.
  const environment = { ...process.env, MALLOC_ARENA_MAX: '2' }
  process.execve?.(process.execPath, [process.execPath, ...process.argv.slice(2)], environment)
} else {
  const program = compileFunction(getAsset('program.cjs', 'utf8'), ['require', 'exports'], {
    filename: 'skein.js',
    importModuleDynamically: constants.USE_MAIN_CONTEXT_DEFAULT_LOADER,
  }) as (require: NodeJS.Require, exports: object) => void
  program(createRequire('file:///'), {})
}
