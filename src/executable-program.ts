/**
 * The first chunk that the single executable runs. The executable has no source files, so its child
 * processes are commands too.
 */
import { UNPACK_COMMAND } from './image/unpack/protocol.ts'
import { LOADER_COMMAND } from './stack/posted/protocol.ts'

/** Runs a command line, and sets the exit code. */
export async function main(args: readonly string[]): Promise<void> {
  if (args[0] === 'daemon') (await import('./host/v8-flags.ts')).shrinkHeapSooner()
  if (args[0] === UNPACK_COMMAND) await import('./image/unpack/child.ts')
  else if (args[0] === LOADER_COMMAND) await import('./stack/posted/loader-child.ts')
  else process.exitCode = await (await import('./cli/run.ts')).run(args)
}

/** Loads the modules that every daemon needs, so that `scripts/code-cache.ts` can cache them. */
export async function preload(): Promise<void> {
  await import('./cli/run.ts')
  await import('./cli/daemon.ts')
  await import('./daemon/daemon.ts')
  await import('./daemon/wiring/engine.ts')
  await import('./daemon/wiring/later-steps.ts')
  await (await import('./daemon/member-code.ts')).preloadMemberCode()
}
