/**
 * Entry point of the bundle that is embedded in the single executable, which has no source files to
 * import.
 */
import { run } from './cli/run.ts'

/** This file is compiled to CommonJS, which has no top-level `await`. */
async function main(): Promise<void> {
  process.exitCode = await run(process.argv.slice(2))
}

void main()
