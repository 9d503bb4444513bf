/** The process that `run.ts` starts in a sandbox, and interrupts by closing the IPC channel. */
import { whenInterrupted } from '../harness/sandbox.ts'
import { runFaultTest, type FaultTestOptions } from './fault-test.ts'
import { runLeakTest, type LeakTestOptions } from './leaks/leak-test.ts'

const options = JSON.parse(process.argv[2] ?? '') as FaultTestOptions | LeakTestOptions
const interrupted = whenInterrupted()
const hasPassed = await ('faults' in options
  ? runFaultTest(options, interrupted)
  : runLeakTest(options, interrupted))
process.exit(hasPassed ? 0 : 1)
