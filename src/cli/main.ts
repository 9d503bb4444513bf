/**
 * Entry point of `skein`. It runs the command and sets the exit code as Docker does: 0 on success,
 * 1 on failure and 125 for an invalid flag.
 *
 * V8's compile cache avoids recompiling the code on every run. The `./skein` shim enables the cache
 * before this file is loaded; otherwise the compiler would be loaded for this file alone, which
 * costs 40 ms. The cache is also enabled here for anyone who runs this file directly. It lives in
 * the user's own cache directory, because a directory that others can write to would let them
 * inject code into this process.
 */
import { enableCompileCache } from 'node:module'

const {
  XDG_CACHE_HOME: cacheHome = '',
  HOME: home = '',
  NODE_COMPILE_CACHE: compileCache,
} = process.env
const cacheDirectory = cacheHome === '' && home !== '' ? `${home}/.cache` : cacheHome
// Child processes must not inherit NODE_COMPILE_CACHE.
if (compileCache !== undefined) delete process.env['NODE_COMPILE_CACHE']
else if (cacheDirectory !== '') enableCompileCache(`${cacheDirectory}/skein/compiled`)

/** The npm package compiles this file to CommonJS, which has no top-level `await`. */
async function main(): Promise<void> {
  const { run } = await import('./run.ts')
  process.exitCode = await run(process.argv.slice(2))
}

/** Resolves once the exit code is set, for scripts that run several commands in one process. */
export const finished: Promise<void> = main()
