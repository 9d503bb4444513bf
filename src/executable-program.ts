/**
 * Entry point of the bundle that is embedded in the single executable, which has no source files to
 * import.
 */
import { run } from './cli/run.ts'
import { LOADER_COMMAND } from './stack/posted/protocol.ts'

/** Runs the command line of this process. */
export async function main(): Promise<void> {
  if (process.argv[2] === LOADER_COMMAND) await import('./stack/posted/loader-child.ts')
  else process.exitCode = await run(process.argv.slice(2))
}

/** Loads the modules that every daemon needs, so that `scripts/code-cache.ts` can cache them. */
export async function preload(): Promise<void> {
  await import('./cli/daemon.ts')
  await import('./daemon/daemon.ts')
}
